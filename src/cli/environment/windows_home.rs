//! The home directory on Windows, in the order of client-go's `homedir.HomeDir`.

use std::ffi::OsString;
use std::path::PathBuf;

pub(super) fn find(variable: impl Fn(&str) -> Option<OsString>) -> Option<PathBuf> {
    let set = |name| variable(name).filter(|value| !value.is_empty());
    let home = set("HOME").map(PathBuf::from);
    let profile = set("USERPROFILE").map(PathBuf::from);
    let on_drive = set("HOMEDRIVE").zip(set("HOMEPATH")).map(|(mut drive, path)| {
        drive.push(path);
        PathBuf::from(drive)
    });
    let has_kubeconfig = |directory: &&PathBuf| directory.join(".kube").join("config").exists();
    let is_writable =
        |directory: &&PathBuf| directory.metadata().is_ok_and(|meta| meta.is_dir() && !meta.permissions().readonly());
    let with_kubeconfig = [&home, &on_drive, &profile].into_iter().flatten().find(has_kubeconfig);
    // Without a kubeconfig, the profile comes before the drive.
    let others = || [&home, &profile, &on_drive].into_iter().flatten();
    with_kubeconfig
        .or_else(|| others().find(is_writable))
        .or_else(|| others().find(|directory| directory.exists()))
        .or_else(|| others().next())
        .cloned()
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case(&["HOME/.kube/config", "drive/.kube/config"], "HOME")]
    #[case(&["HOME", "drive/.kube/config", "USERPROFILE/.kube/config"], "drive")]
    #[case(&["drive", "USERPROFILE"], "USERPROFILE")]
    #[case(&[], "HOME")]
    fn a_kubeconfig_decides_and_then_what_exists(#[case] existing: &[&str], #[case] want: &str) {
        let root = tempfile::tempdir().unwrap();
        for path in existing {
            std::fs::create_dir_all(root.path().join(path)).unwrap();
        }
        let variable = |name: &str| match name {
            "HOMEDRIVE" => Some(root.path().into()),
            "HOMEPATH" => Some("/drive".into()),
            _ => Some(root.path().join(name).into()),
        };
        assert_eq!(find(variable), Some(root.path().join(want)));
    }
}
