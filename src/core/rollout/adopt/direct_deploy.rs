//! A deploy command that cannot merge first, because its program is `kubectl apply`, `kubectl replace` or `helm upgrade`.

use std::path::Path;

#[derive(PartialEq, Eq, Debug)]
pub(crate) struct DirectDeploy<'a> {
    pub is_helm: bool,
    /// The arguments that may name files or directories.
    pub paths: Vec<&'a str>,
    pub is_recursive: bool,
    /// A flag such as `--set` or `--selector` means that the files do not say what is deployed.
    pub has_overrides: bool,
    namespace: Option<&'a str>,
    words: &'a [String],
}

impl<'a> DirectDeploy<'a> {
    /// `None` for any other command.
    pub(crate) fn of(command: &'a [String]) -> Option<Self> {
        let (program, words) = command.split_first()?;
        let has = |wanted: &[&str]| words.iter().any(|word| wanted.contains(&word.as_str()));

        let overrides = ["--set", "--post-renderer", "--selector", "-l", "--dry-run"];
        let has_overrides = words.iter().any(|word| overrides.iter().any(|flag| word.starts_with(flag)));

        let (is_helm, paths) = match Path::new(program).file_stem()?.to_str()? {
            "kubectl" if has(&["apply", "replace"]) => {
                (false, values(words, &["-f", "--filename", "-k", "--kustomize"]))
            }
            "helm" if has(&["upgrade"]) => {
                let operands = words.iter().map(String::as_str).filter(|word| !word.starts_with('-'));
                (true, operands.chain(values(words, &["-f", "--values"])).collect())
            }
            _ => return None,
        };
        let namespace = values(words, &["-n", "--namespace"]).pop();
        Some(Self { is_helm, paths, is_recursive: has(&["-R", "--recursive"]), has_overrides, namespace, words })
    }

    /// Whether it may deploy a workload of this namespace and Helm release, if it names one of its files.
    pub(crate) fn may_reach(&self, namespace: &str, release: Option<&str>) -> bool {
        let is_named = release.is_some_and(|release| self.words.iter().any(|word| word == release));
        self.may_reach_namespace(namespace) && (is_named || !self.is_helm)
    }

    pub(crate) fn may_reach_namespace(&self, namespace: &str) -> bool {
        self.namespace.is_none_or(|own| own == namespace)
    }
}

/// Those of `-f a`, `-fa`, `-f=a,b` and `--filename=a`.
fn values<'a>(words: &'a [String], flags: &[&str]) -> Vec<&'a str> {
    let value_at = |index: usize, flag: &str| match words[index].strip_prefix(flag)? {
        "" => words.get(index + 1).map(String::as_str),
        rest => rest.strip_prefix('=').or_else(|| (!flag.starts_with("--")).then_some(rest)),
    };
    let lists = (0..words.len()).filter_map(|index| flags.iter().find_map(|flag| value_at(index, flag)));
    lists.flat_map(|list| list.split(',')).collect()
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split(' ').map(str::to_owned).collect()
    }

    #[rstest]
    #[case("kubectl apply -n shop -f web.yaml --force", Some("web.yaml"))]
    #[case("/usr/bin/kubectl --context prod replace --filename=a,b -fc", Some("a b c"))]
    #[case("kubectl apply -k=prod", Some("prod"))]
    #[case("helm upgrade web chart --values=prod.yaml", Some("upgrade web chart prod.yaml"))]
    #[case("helm upgrade web chart --set tag=v2", None)]
    #[case("kubectl apply -f . -l app=web", None)]
    #[case("kubectl rollout restart deployment/web", None)]
    #[case("sh -c kubectl apply -f web.yaml", None)]
    fn only_the_program_itself_counts(#[case] line: &str, #[case] paths: Option<&str>) {
        assert_eq!(
            DirectDeploy::of(&words(line))
                .filter(|deploy| !deploy.has_overrides)
                .map(|deploy| deploy.paths.join(" "))
                .as_deref(),
            paths
        );
    }

    #[rstest]
    #[case("helm upgrade web chart", true)]
    #[case("helm upgrade api chart", false)]
    #[case("helm upgrade web chart -n staging", false)]
    #[case("kubectl apply -f . --namespace=shop", true)]
    fn another_release_or_namespace_is_not_reached(#[case] line: &str, #[case] is_reached: bool) {
        assert_eq!(DirectDeploy::of(&words(line)).unwrap().may_reach("shop", Some("web")), is_reached);
    }
}
