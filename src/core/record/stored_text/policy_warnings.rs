//! The warnings that kapr stores in an admission policy, and that the API server sends back.

use crate::core::model::suggestion::{Hint, Suggestion, hint};

/// A warning of the API server, with the command of `warning-policy.yaml` as a value.
pub(crate) fn parse(warning: &str) -> Hint {
    match warning.split_once("kubectl kapr export ") {
        Some((before, after)) => hint![before, Suggestion::kapr("export"), " ", after],
        None => warning.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kapr_command_of_the_policy_gets_flags() {
        let policy = include_str!("../persist/warning-policy.yaml");
        let spans = parse(policy).spans(&|_| " --context a".to_owned());
        let shown: String = spans.into_iter().map(|span| span.text).collect();
        assert_eq!(shown, policy.replace("kubectl kapr ", "kubectl kapr --context a "));
    }
}
