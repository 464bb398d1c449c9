//! The `-l` flag of commands that change what it selects.

use crate::cluster::KubeLifecycle;
use crate::error::{CommandError, CommandResult};

/// Lets the API server check the syntax of a pod selector.
pub(crate) async fn validate(lifecycle: &KubeLifecycle, namespace: &str, selector: &str) -> CommandResult<()> {
    let reason = lifecycle.selector_error(namespace, selector).await;
    reason.map_or(Ok(()), |reason| Err(CommandError::usage(format!("invalid selector {selector:?}: {reason}"))))
}

/// Rejects an empty selector, such as `$UNSET` or `$UNSET,$UNSET`, which would match every object.
pub(crate) fn parse_selector(text: &str) -> Result<String, &'static str> {
    if text.split(',').all(|requirement| requirement.trim().is_empty()) {
        Err("an empty selector would match everything in the namespace")
    } else {
        Ok(text.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use crate::commands::parse;

    #[rstest]
    fn a_blank_selector_is_refused(#[values("evict", "adopt")] command: &str, #[values("", " ", ",")] blank: &str) {
        assert!(parse(["kubectl-kapr", command, "-l", "app=web"]).is_ok());
        let error = parse(["kubectl-kapr", command, "-l", blank]).unwrap_err().to_string();
        assert!(error.contains("an empty selector"), "{error}");
    }
}
