//! What the URL of a remote says about its forge.

const OTHER_FORGES: [&str; 8] =
    ["gitlab", "gitea", "forgejo", "codeberg", "bitbucket", "dev.azure", "visualstudio", "codecommit"];

/// GitHub Enterprise can have any host name, but a repository is always `OWNER/NAME`.
pub(crate) fn can_be_github(url: &str) -> bool {
    let location = match url.split_once("://") {
        Some(("https" | "ssh", rest)) => rest.split_once('/'),
        Some(_) => None,
        None => url.split_once(':'),
    };
    let Some((authority, path)) = location else { return false };
    let host = authority.rsplit('@').next().unwrap_or_default().to_lowercase();
    let is_local = host.starts_with("localhost") || host.starts_with("127.");
    !is_local && path.trim_matches('/').split('/').count() == 2 && !OTHER_FORGES.iter().any(|name| host.contains(name))
}

#[cfg(test)]
mod tests {
    #[rstest::rstest]
    #[case("git@github.com:acme/gitlab-config.git", true)]
    #[case("https://git.example.com/acme/shop", true)]
    #[case("https://git.example.com/acme/team/shop", false)]
    #[case("ssh://git@gitlab.example.com/acme/shop.git", false)]
    #[case("http://127.0.0.1:3000/acme/shop.git", false)]
    #[case("../origin.git", false)]
    fn only_some_remotes_can_be_github(#[case] url: &str, #[case] want: bool) {
        assert_eq!(super::can_be_github(url), want);
    }
}
