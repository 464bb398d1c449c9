//! Reads a chart archive. It may be anyone's, so only regular files below its directory count, up to a limit.

use std::collections::BTreeMap;
use std::io::{self, Read as _};
use std::path::{Component, Path};

use flate2::read::GzDecoder;

/// The most that a chart and its subcharts may unpack to. Helm has the same limit.
const MAX_MEBIBYTES: u64 = 100;

/// The files of a chart, by their path in its directory, with `/`.
pub(super) type Contents = BTreeMap<String, Vec<u8>>;

#[derive(Debug, thiserror::Error)]
pub(super) enum ArchiveError {
    #[error("it unpacks to more than {MAX_MEBIBYTES} MiB")]
    TooLarge,
    #[error("it has a path outside its directory")]
    Escapes,
    #[error("it is not a valid archive")]
    Invalid(#[from] io::Error),
}

/// The bytes that the archives of one chart may still unpack to.
pub(super) struct Allowance(u64);

impl Default for Allowance {
    fn default() -> Self {
        Self(MAX_MEBIBYTES << 20)
    }
}

pub(super) fn read(archive: impl io::Read, allowance: &mut Allowance) -> Result<Contents, ArchiveError> {
    // The headers count too, which bounds the number of files.
    let mut unpacked = Vec::new();
    GzDecoder::new(archive).take(allowance.0 + 1).read_to_end(&mut unpacked)?;
    allowance.0 = allowance.0.checked_sub(unpacked.len() as u64).ok_or(ArchiveError::TooLarge)?;

    let mut contents = Contents::new();
    for entry in tar::Archive::new(unpacked.as_slice()).entries()? {
        let mut entry = entry?;
        if !entry.header().entry_type().is_file() {
            continue;
        }
        let path = String::from_utf8_lossy(&entry.path_bytes()).replace('\\', "/");
        let Some((_, inside)) = path.split_once('/') else { continue };
        if !is_safe_path(inside) {
            return Err(ArchiveError::Escapes);
        }
        let mut bytes = Vec::new();
        entry.read_to_end(&mut bytes)?;
        contents.insert(inside.to_owned(), bytes);
    }
    Ok(contents)
}

/// Whether a path stays inside the directory that it is joined to.
pub(super) fn is_safe_path(path: &str) -> bool {
    Path::new(path).components().all(|component| matches!(component, Component::Normal(_)))
}

#[cfg(test)]
pub(in crate::repository) mod tests {
    use flate2::Compression;
    use flate2::write::GzEncoder;
    use rstest::rstest;
    use tar::EntryType;

    use super::*;

    /// The paths are written as they are, which `tar::Builder` would refuse for some.
    fn with_entries(entries: &[(EntryType, &str, &[u8])]) -> Vec<u8> {
        let mut builder = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
        for (entry_type, path, bytes) in entries {
            let mut header = tar::Header::new_old();
            header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
            header.set_entry_type(*entry_type);
            header.set_size(bytes.len() as u64);
            header.set_cksum();
            builder.append(&header, *bytes).unwrap();
        }
        builder.into_inner().unwrap().finish().unwrap()
    }

    pub(crate) fn pack(files: &[(&str, &[u8])]) -> Vec<u8> {
        with_entries(&files.iter().map(|(path, bytes)| (EntryType::Regular, *path, *bytes)).collect::<Vec<_>>())
    }

    #[test]
    fn only_regular_files_are_read() {
        let archive =
            with_entries(&[(EntryType::Regular, "web/values.yaml", b"a: 1"), (EntryType::Symlink, "web/link", b"")]);
        let contents = read(archive.as_slice(), &mut Allowance::default()).unwrap();
        assert_eq!(contents, [("values.yaml".to_owned(), b"a: 1".to_vec())].into());
    }

    #[rstest]
    #[case("web/../../outside")]
    #[case("web//etc/outside")]
    #[case(r"web\..\..\outside")]
    fn a_path_outside_the_chart_is_refused(#[case] path: &str) {
        let result = read(pack(&[(path, b"")]).as_slice(), &mut Allowance::default());
        assert!(matches!(result, Err(ArchiveError::Escapes)), "{result:?}");
    }

    #[test]
    fn the_archives_of_a_chart_share_the_limit() {
        let archive = pack(&[("web/data", &[0; 4000])]);
        let mut allowance = Allowance(8000);
        assert!(read(archive.as_slice(), &mut allowance).is_ok());
        assert!(matches!(read(archive.as_slice(), &mut allowance), Err(ArchiveError::TooLarge)));
    }
}
