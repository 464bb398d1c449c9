//! The `--values-path` flag of `commit` and `export`.

use std::collections::BTreeMap;

use crate::error::{CommandError, CommandResult};

/// Parses `--values-path` into a map from container name to the path of its resources in the Helm values.
pub(crate) fn parse_values_paths(args: &[String]) -> CommandResult<BTreeMap<String, String>> {
    let parse_one = |text: &String| match text.split_once('=') {
        Some((name, path)) if !name.is_empty() && path.split('.').all(|key| !key.is_empty()) => {
            Ok((name.to_owned(), path.to_owned()))
        }
        _ => {
            Err(CommandError::usage(format!("--values-path {text:?}: write CONTAINER=PATH, such as app=web.resources")))
        }
    };
    args.iter().map(parse_one).collect()
}
