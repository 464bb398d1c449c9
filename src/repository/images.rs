//! Compares the images that a source renders with those of the live template.
//!
//! If they differ, something other than the files sets them, such as a pipeline. Applying the files would undo that.

use std::fmt;

use serde_json::Value;

use super::json::{self, string};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OtherImage {
    rendered: String,
    live: String,
}

/// An image reference, with Docker Hub's defaults left out.
struct Image<'a> {
    repository: &'a str,
    tag: Option<&'a str>,
    digest: Option<&'a str>,
}

impl<'a> Image<'a> {
    fn parse(text: &'a str) -> Self {
        let (name, digest) = text.split_once('@').map_or((text, None), |(name, digest)| (name, Some(digest)));
        let with_tag = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
        let (repository, tag) = with_tag.map_or((name, None), |(repository, tag)| (repository, Some(tag)));

        let repository = repository.trim_start_matches("index.").trim_start_matches("docker.io/");
        Self { repository: repository.trim_start_matches("library/"), tag, digest }
    }

    /// Admission may put a registry before the name, and add a digest to the tag or in its place.
    fn may_become(&self, live: &Self) -> bool {
        let prefix = live.repository.strip_suffix(self.repository);
        let has_repository = prefix.is_some_and(|prefix| prefix.is_empty() || prefix.ends_with('/'));
        let has_version = match (self.digest, live.tag) {
            (Some(_), _) => self.digest == live.digest,
            (None, None) if live.digest.is_some() => true,
            (None, tag) => self.tag.unwrap_or("latest") == tag.unwrap_or("latest"),
        };
        has_repository && has_version
    }
}

/// Whether the containers of the same name in two workloads run the same software, in any version.
pub(crate) fn have_same_repositories(left: &Value, right: &Value) -> bool {
    let pairs = json::containers(left).filter_map(|(_, own)| {
        let (_, other) = json::containers(right).find(|(_, other)| other["name"] == own["name"])?;
        Some([own, other].map(|container| Image::parse(string(&container["image"])).repository))
    });
    let pairs = pairs.collect::<Vec<_>>();
    !pairs.is_empty() && pairs.iter().all(|[own, other]| own == other)
}

impl OtherImage {
    /// That of the first container that has one.
    pub(crate) fn find(rendered: &Value, live: &Value) -> Option<Self> {
        json::containers(rendered).find_map(|(_, container)| {
            let (_, running) = json::containers(live).find(|(_, other)| other["name"] == container["name"])?;
            let (rendered, live) = (container["image"].as_str()?, string(&running["image"]));
            let is_same = Image::parse(rendered).may_become(&Image::parse(live));
            (!is_same).then(|| Self { rendered: rendered.to_owned(), live: live.to_owned() })
        })
    }

    pub(crate) fn warning(&self) -> String {
        format!("{self}; the pods are kept only if your deploy sets that image")
    }
}

impl fmt::Display for OtherImage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "git has the image {}, but the cluster runs {}", self.rendered, self.live)
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case("web:v1", "web:v1", true)]
    #[case("web", "docker.io/library/web:latest", true)]
    #[case("docker.io/team/web:v1", "mirror.test:5000/hub/team/web:v1", true)]
    #[case("web:v1", "web:v1@sha256:ab", true)]
    #[case("web:v1", "web@sha256:ab", true)]
    #[case("web:v1", "web:v7", false)]
    #[case("web:RELEASE_TAG", "web:v7@sha256:ab", false)]
    #[case("web@sha256:ab", "web@sha256:cd", false)]
    #[case("REGISTRY/web:v1", "mirror.test/web:v1", false)]
    #[case("web:v1", "other-web:v1", false)]
    fn only_admission_explains_another_image(#[case] rendered: &str, #[case] live: &str, #[case] is_same: bool) {
        assert_eq!(Image::parse(rendered).may_become(&Image::parse(live)), is_same);
    }
}
