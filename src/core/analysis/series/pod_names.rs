//! Patterns for the names that a workload's controller gives its pods. Metrics of deleted pods can only be found by
//! name.

use regex::Regex;

use crate::core::model::workload::{WorkloadKind, WorkloadRef};

/// The alphabet of template hashes and `generateName` suffixes. It has no vowels, so it rarely matches a word.
const RANDOM_CHAR: &str = "[bcdfghjklmnpqrstvwxz2456789]";

/// The API server truncates a `generateName` prefix to this length, then appends five random characters.
const MAX_PREFIX: usize = 58;

/// The most digits in the completion index of an Indexed Job.
const MAX_INDEX_DIGITS: usize = 5;

/// A pattern for all pods of one workload.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct PodNames {
    /// The literal start of every name.
    pub stem: String,
    /// A regular expression for the rest, without capturing groups.
    pub suffix: String,
}

impl PodNames {
    pub(crate) fn of(workload: &WorkloadRef) -> Self {
        let prefix = format!("{}-", workload.name);
        let (stem, middle) = match workload.kind {
            WorkloadKind::StatefulSet | WorkloadKind::Custom(_) => {
                return Self { stem: prefix, suffix: "[0-9]+".to_owned() };
            }
            WorkloadKind::CronJob => return Self::of_cron_job(&workload.name),
            WorkloadKind::Deployment | WorkloadKind::Rollout => {
                (truncate(&prefix, MAX_PREFIX), template_hash(MAX_PREFIX.saturating_sub(prefix.len())))
            }
            WorkloadKind::DaemonSet | WorkloadKind::ReplicaSet => (truncate(&prefix, MAX_PREFIX), String::new()),
            WorkloadKind::Job => job_pattern(&workload.name, &prefix),
        };
        Self { stem: stem.to_owned(), suffix: format!("{middle}{RANDOM_CHAR}{{5}}") }
    }

    /// A Job of a `CronJob` is named after its scheduled time in minutes, which has eight digits.
    pub(crate) fn of_cron_job(name: &str) -> Self {
        let stem = format!("{name}-");
        let middle = match MAX_PREFIX.saturating_sub(stem.len()) {
            digits @ 0..=8 => format!("[0-9]{{{digits}}}"),
            _ => "[0-9]{8}-(?:[0-9]+-)?".to_owned(),
        };
        Self { stem, suffix: format!("{middle}{RANDOM_CHAR}{{5}}") }
    }

    /// The pattern that a pod of an unknown controller suggests: its name with any ordinal or random suffix.
    pub(crate) fn like(pod: &str) -> Self {
        let (stem, last) = pod.split_at(pod.rfind('-').map_or(0, |dash| dash + 1));
        let suffix = if last.bytes().all(|byte| byte.is_ascii_digit()) {
            "[0-9]+".to_owned()
        } else if Self::is_generated(pod) {
            format!("{RANDOM_CHAR}{{5}}")
        } else {
            return Self { stem: pod.to_owned(), suffix: String::new() };
        };
        Self { stem: stem.to_owned(), suffix }
    }

    /// The name of the pods with this pattern, for an owner that has pods with `patterns` different ones.
    pub(crate) fn group_name<'a>(&'a self, owner: &'a str, patterns: usize) -> &'a str {
        if patterns > 1 { self.stem.trim_end_matches('-') } else { owner }
    }

    /// Whether the name ends in a random suffix.
    pub(crate) fn is_generated(name: &str) -> bool {
        name.rsplit_once('-').is_some_and(|(_, last)| last.len() == 5 && last.chars().all(|c| RANDOM_CHAR.contains(c)))
    }

    /// Matches what follows the stem.
    pub(crate) fn suffix_regex(&self) -> Regex {
        Regex::new(&format!("^(?:{})$", self.suffix)).expect("this module writes valid patterns")
    }

    pub(crate) fn regex(&self) -> String {
        format!("{}{}", escape_regex(&self.stem), self.suffix)
    }
}

/// The pattern for a template hash (5 to 10 characters) and its trailing dash, truncated to `length` characters.
fn template_hash(length: usize) -> String {
    match length {
        0..=5 => format!("{RANDOM_CHAR}{{{length}}}"),
        6..=10 => format!("(?:{RANDOM_CHAR}{{5,{}}}-|{RANDOM_CHAR}{{{length}}})", length - 1),
        _ => format!("{RANDOM_CHAR}{{5,10}}-"),
    }
}

/// The stem of a Job's pod names, and the pattern between the stem and the random suffix. The pods of an Indexed Job
/// have their index in the name, and the controller truncates the Job's name so that the index fits.
fn job_pattern<'a>(name: &'a str, prefix: &'a str) -> (&'a str, String) {
    let max_name_length = |digits: usize| MAX_PREFIX - digits - "--".len();
    let stem = truncate(name, max_name_length(MAX_INDEX_DIGITS));
    if stem == name {
        return (prefix, "(?:[0-9]+-)?".to_owned());
    }
    let after_stem = |text: &str, length: usize| escape_regex(&truncate(text, length)[stem.len()..]);
    // The name is truncated differently for each length of the index, so each length is its own alternative.
    let indexed = (1..=MAX_INDEX_DIGITS)
        .map(|digits| format!("|{}-[0-9]{{{digits}}}-", after_stem(name, max_name_length(digits))));
    (stem, format!("(?:{}{})", after_stem(prefix, MAX_PREFIX), indexed.collect::<Vec<_>>().concat()))
}

fn truncate(name: &str, length: usize) -> &str {
    name.get(..length).unwrap_or(name)
}

/// Escapes a Kubernetes name for a regular expression. Only the dot is special.
pub(crate) fn escape_regex(name: &str) -> String {
    name.replace('.', "[.]")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rstest::rstest;

    use super::*;

    fn matches(kind: WorkloadKind, name: &str, pod: &str) -> bool {
        let names = PodNames::of(&WorkloadRef { kind, namespace: "shop".into(), name: name.into() });
        regex::Regex::new(&format!("^(?:{})$", names.regex())).unwrap().is_match(pod)
    }

    /// The name that the API server generates from a prefix, of which it keeps 58 characters.
    fn generated(prefix: &str) -> String {
        format!("{}x7k2p", truncate(prefix, 58))
    }

    #[rstest]
    #[case::another_deployment(WorkloadKind::Deployment, "web", "web-api-5d5f9d9f6c-x7k2p")]
    #[case::a_job(WorkloadKind::Deployment, "web", "web-migrate-x7k2p")]
    #[case::a_daemonset_without_vowels(WorkloadKind::Deployment, "web", "web-db-x7k2p")]
    #[case::a_word(WorkloadKind::DaemonSet, "web", "web-proxy")]
    #[case::a_dot_is_literal(WorkloadKind::StatefulSet, "db.v1", "dbxv1-0")]
    #[case::a_long_sibling(WorkloadKind::Deployment, &format!("{}-api", "a".repeat(46)),
        &generated(&format!("{}-worker-5d5f9d9f6c-", "a".repeat(46))))]
    fn other_pods_do_not_match(#[case] kind: WorkloadKind, #[case] name: &str, #[case] pod: &str) {
        assert!(!matches(kind, name, pod));
    }

    #[rstest]
    #[case::cron_job(PodNames::of_cron_job("backup"), "backup-29971234-x7k2p", "backup-db-29971234-x7k2p")]
    #[case::long_cron_job(PodNames::of_cron_job(&"a".repeat(52)), &generated(&format!("{}-29971234-", "a".repeat(52))), "a-29971234-x7k2p")]
    #[case::ordinal(PodNames::like("db-1"), "db-12", "db-1-join-x7k2p")]
    #[case::random(PodNames::like("web-x7k2p"), "web-bbbbb", "web-0")]
    #[case::fixed(PodNames::like("spark-driver"), "spark-driver", "spark-runner")]
    fn pods_of_other_controllers_match(#[case] names: PodNames, #[case] own: &str, #[case] other: &str) {
        let regex = regex::Regex::new(&format!("^(?:{})$", names.regex())).unwrap();
        assert!(regex.is_match(own) && !regex.is_match(other));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn own_pods_match_at_any_name_length(name in "[a-z][a-z.-]{38,61}[a-z]|web", hash in "[4-9bcdf]{5,10}", index in "[1-9][0-9]{0,4}") {
            let indexed = format!("{}-{index}-", truncate(&name, 58 - "--".len() - index.len()));
            let pods = [
                (WorkloadKind::Deployment, generated(&format!("{name}-{hash}-"))),
                (WorkloadKind::DaemonSet, generated(&format!("{name}-"))),
                (WorkloadKind::StatefulSet, format!("{name}-{index}")),
                (WorkloadKind::Job, generated(&format!("{name}-"))),
                (WorkloadKind::Job, generated(&indexed)),
            ];
            for (kind, pod) in pods {
                prop_assert!(matches(kind, &name, &pod), "{kind} {pod}");
            }
        }
    }
}
