//! `--requests`, `--limits` and `--containers`, as `kubectl set resources` has them.

use clap::Args;
use regex::Regex;

use crate::core::base::quote::quote;
use crate::core::model::resources::{ResourceKey, Resources};
use crate::source::quantity;

#[derive(Args, Clone, Debug, Default)]
pub struct ResourceFlags {
    /// New requests, such as cpu=250m,memory=256Mi
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    pub requests: Vec<String>,
    /// New limits, such as cpu=1,memory=512Mi
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    pub limits: Vec<String>,
    /// The containers that --requests and --limits apply to; * is a wildcard [default: *]
    #[arg(short, long, alias = "container", add = clap_complete::ArgValueCandidates::new(crate::cli::args::candidates::containers), value_name = "NAME", value_delimiter = ',')]
    pub containers: Vec<String>,
}

impl ResourceFlags {
    pub(crate) const fn is_set(&self) -> bool {
        !self.requests.is_empty() || !self.limits.is_empty() || !self.containers.is_empty()
    }

    pub(crate) fn resources(&self) -> Result<Resources, String> {
        let mut resources = Resources::default();
        for (flag, items) in [("requests", &self.requests), ("limits", &self.limits)] {
            for item in items {
                let invalid = |reason: &str| format!("--{flag} {}: {reason}", quote(item));
                let (name, value) = item.split_once('=').ok_or_else(|| invalid("write it as cpu=250m,memory=256Mi"))?;
                let key = ResourceKey::ALL.into_iter().find(|key| key.path() == format!("{flag}.{name}"));
                let key = key.ok_or_else(|| invalid("only cpu and memory can be resized in place"))?;
                if resources.get(key).is_some() {
                    return Err(invalid("the resource is duplicated"));
                }
                resources.set(key, Some(quantity::parse(key, value).map_err(|reason| invalid(&reason))?));
            }
        }
        if resources.is_empty() {
            return Err("--containers requires --requests or --limits".to_owned());
        }
        Ok(resources)
    }

    pub(crate) fn select(&self, available: &[String]) -> Result<Vec<String>, String> {
        let matches = |pattern: &str, name: &str| {
            let pattern = pattern.split('*').map(regex::escape).collect::<Vec<_>>().join(".*");
            Regex::new(&format!("^{pattern}$")).is_ok_and(|pattern| pattern.is_match(name))
        };
        let is_unmatched = |pattern: &&String| !available.iter().any(|name| matches(pattern, name));
        if let Some(unmatched) = self.containers.iter().find(is_unmatched) {
            let available = available.join(", ");
            return Err(format!(
                "--containers {} matches no container; the workload has {available}",
                quote(unmatched)
            ));
        }
        let is_selected =
            |name: &&String| self.containers.is_empty() || self.containers.iter().any(|pattern| matches(pattern, name));
        Ok(available.iter().filter(is_selected).cloned().collect())
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::commands::{Command, parse};

    fn flags(line: &str) -> ResourceFlags {
        let Command::Rollout(args) = parse(format!("kapr rollout deploy/web {line}").split(' ')).unwrap().command
        else {
            panic!("not a rollout")
        };
        args.recommendation.source.resources
    }

    #[rstest]
    #[case("--requests=cpu=250m,memory=1Gi --limits cpu=1", "requests.cpu=250m,requests.memory=1Gi,limits.cpu=1")]
    #[case("--requests cpu=1 --requests memory=1Gi", "requests.cpu=1,requests.memory=1Gi")]
    #[case("--requests=cpu=1,cpu=2", r#"--requests "cpu=2": the resource is duplicated"#)]
    #[case("--limits=gpu=1", r#"--limits "gpu=1": only cpu and memory can be resized in place"#)]
    #[case("--limits=250m", r#"--limits "250m": write it as cpu=250m,memory=256Mi"#)]
    #[case("--limits=\u{a0}", r#"--limits "\u{a0}" (with a no-break space): write it as cpu=250m,memory=256Mi"#)]
    #[case("-c app", "--containers requires --requests or --limits")]
    fn values_use_kubectl_syntax(#[case] line: &str, #[case] expected: &str) {
        assert_eq!(flags(line).resources().map_or_else(|error| error, |resources| resources.to_string()), expected);
    }

    #[rstest]
    #[case("--limits=cpu=1", "app app-proxy log")]
    #[case("-c=app*", "app app-proxy")]
    #[case("-c *proxy,log", "app-proxy log")]
    #[case("-c db*", r#"--containers "db*" matches no container; the workload has app, app-proxy, log"#)]
    fn containers_are_selected_by_pattern_and_default_to_all(#[case] line: &str, #[case] expected: &str) {
        let selected = flags(line).select(&["app", "app-proxy", "log"].map(str::to_owned));
        assert_eq!(selected.map_or_else(|error| error, |names| names.join(" ")), expected);
    }
}
