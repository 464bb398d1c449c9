//! How closely the URL that an owner syncs matches a remote of the clone.

/// The host and the protocol do not count, because one repository has several.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum UrlMatch {
    None,
    /// As with a fork, but also with `team-a/deploy` and `team-b/deploy`.
    LastSegment,
    WholePath,
}

impl UrlMatch {
    pub(crate) fn best(url: &str, remotes: &[String]) -> Self {
        remotes.iter().map(|remote| Self::of(url, remote)).max().unwrap_or(Self::None)
    }

    fn of(url: &str, remote: &str) -> Self {
        let (own, other) = (path_of(url), path_of(remote));
        let shorter = own.len().min(other.len());
        // A server may put a prefix before the path, but only for one of its protocols.
        let has_same_end = shorter > 1 && (own.ends_with(&other) || other.ends_with(&own));

        match shorter {
            0 => Self::None,
            _ if own == other || has_same_end => Self::WholePath,
            _ if own.last() == other.last() => Self::LastSegment,
            _ => Self::None,
        }
    }
}

fn path_of(url: &str) -> Vec<String> {
    let url = url.trim().split('?').next().unwrap_or_default().to_lowercase();
    let path = match url.split_once("://") {
        Some((_, rest)) => rest.split_once('/').map_or("", |(_, path)| path),
        None => url.split_once(':').map_or(&*url, |(_, path)| path),
    };

    let segments = path.trim_end_matches('/').trim_end_matches(".git").split('/');
    // Azure DevOps has `_git` only in its HTTPS paths.
    segments.filter(|segment| !["", "_git"].contains(segment)).map(str::to_owned).collect()
}

/// The path, as in `team/shop`. It has no credentials.
pub(crate) fn repository_path(url: &str) -> String {
    path_of(url).join("/")
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case("https://token@example.com/Team/shop", "git@example.com:team/shop.git", UrlMatch::WholePath)]
    #[case("https://example.com/scm/team/shop.git", "ssh://git@example.com:7999/team/shop.git", UrlMatch::WholePath)]
    #[case("https://example.com/org/app/_git/shop", "git@ssh.example.com:v3/org/app/shop", UrlMatch::WholePath)]
    #[case("file:///srv/shop.git", "/srv/shop.git", UrlMatch::WholePath)]
    #[case("https://example.com/team-a/deploy", "https://example.com/team-b/deploy", UrlMatch::LastSegment)]
    #[case("https://example.com/a/ops/deploy", "https://example.com/b/ops/deploy", UrlMatch::LastSegment)]
    #[case("https://example.com/team/billing", "https://example.com/team/shop", UrlMatch::None)]
    fn a_url_matches_by_its_path(#[case] url: &str, #[case] remote: &str, #[case] expected: UrlMatch) {
        assert_eq!(UrlMatch::of(url, remote), expected);
    }
}
