//! `--set CONTAINER=KEY=QUANTITY[,KEY=QUANTITY…]`: a recommendation from flags.

use super::quantity;
use crate::core::base::did_you_mean::nearest;
use crate::core::base::quote::quote;
use crate::core::model::resources::{ContainerResources, ResourceKey, Resources};

/// An invalid `--set` value. Columns refer to the flag's value.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SetError {
    #[error("--set {0} names no container: write it as CONTAINER=requests.cpu=250m,limits.memory=256Mi")]
    NoContainer(String),
    #[error("--set {text}: did you mean {suggestion}?")]
    DotAfterContainer { text: String, suggestion: String },
    #[error(
        "--set {text}: {assignment} at column {column} has no value: write it as KEY=QUANTITY, such as requests.cpu=250m"
    )]
    NoValue { text: String, assignment: String, column: usize },
    #[error("--set {text}: unknown key {key} at column {column}; {hint}")]
    UnknownKey { text: String, key: String, column: usize, hint: String },
    #[error("--set {text}: {key} at column {column} is duplicated")]
    DuplicateKey { text: String, key: ResourceKey, column: usize },
    #[error("--set {text}: {key} at column {column}: {why}")]
    InvalidQuantity { text: String, key: ResourceKey, column: usize, why: String },
    #[error("container {0} is in more than one --set: write all its values in one, separated by commas")]
    DuplicateContainer(String),
}

/// Parses one `--set` value.
pub fn parse(text: &str) -> Result<(String, Resources), SetError> {
    let no_container = || SetError::NoContainer(quote(text));
    let (container, values) = text.split_once('=').ok_or_else(no_container)?;
    let starts_with_key = find_key(container).is_ok();
    if container.is_empty() || starts_with_key || container.contains(',') {
        return Err(no_container());
    }
    // `app.requests.cpu=250m` is a typo, because container names cannot contain a dot.
    if let Some((name, key)) = container.split_once('.').filter(|(_, key)| find_key(key).is_ok()) {
        return Err(SetError::DotAfterContainer {
            text: quote(text),
            suggestion: quote(&format!("{name}={key}={values}")),
        });
    }
    // `cpu=250m` is the syntax of `kubectl set resources --requests`.
    if ["cpu", "memory"].contains(&container) && values.starts_with(|first: char| first.is_ascii_digit()) {
        let hint = format!("write requests.{container} or limits.{container}");
        return Err(SetError::UnknownKey { text: quote(text), key: quote(container), column: 1, hint });
    }
    let mut resources = Resources::default();
    // Columns start at 1, and the first assignment follows `CONTAINER=`.
    let mut column = container.chars().count() + 2;
    for assignment in values.split(',') {
        let (key, value) = parse_assignment(text, assignment, column)?;
        if resources.get(key).is_some() {
            return Err(SetError::DuplicateKey { text: quote(text), key, column });
        }
        resources.set(key, Some(value));
        column += assignment.chars().count() + 1;
    }
    Ok((container.to_owned(), resources))
}

/// Whether the value starts with a key instead of a container name.
pub(crate) fn names_no_container(text: &str) -> bool {
    text.split_once('=').is_some_and(|(prefix, _)| find_key(prefix).is_ok())
}

/// A hint that adds a container's name to a value. An invalid value is not repeated.
pub(crate) fn example_for(container: &str, unnamed: &str) -> String {
    let is_valid = parse(&format!("{container}={unnamed}")).is_ok();
    let values = if is_valid { unnamed } else { "requests.cpu=250m" };
    format!("for example: --set {container}={values}")
}

/// Parses all `--set` values, one per container.
pub fn parse_all(texts: &[String]) -> Result<ContainerResources, SetError> {
    let mut containers = ContainerResources::new();
    for text in texts {
        let (container, resources) = parse(text)?;
        if containers.contains_key(&container) {
            return Err(SetError::DuplicateContainer(quote(&container)));
        }
        containers.insert(container, resources);
    }
    Ok(containers)
}

/// Parses one `KEY=QUANTITY`, which starts at `column` of the `--set` value `text`.
fn parse_assignment(text: &str, assignment: &str, column: usize) -> Result<(ResourceKey, u64), SetError> {
    let text = || quote(text);
    let Some((key, value)) = assignment.split_once('=') else {
        return Err(SetError::NoValue { text: text(), assignment: quote(assignment), column });
    };
    let key = find_key(key).map_err(|hint| SetError::UnknownKey { text: text(), key: quote(key), column, hint })?;
    // The remaining errors point at the quantity, which follows `KEY=`.
    let column = column + key.path().len() + 1;
    if value.is_empty() {
        return Err(SetError::NoValue { text: text(), assignment: quote(assignment), column });
    }
    let value =
        quantity::parse(key, value).map_err(|why| SetError::InvalidQuantity { text: text(), key, column, why })?;
    Ok((key, value))
}

/// Looks up a key by its path. The error is a hint with the closest match.
fn find_key(path: &str) -> Result<ResourceKey, String> {
    ResourceKey::ALL.into_iter().find(|key| key.path() == path).ok_or_else(|| {
        let known = ResourceKey::ALL.map(ResourceKey::path);
        match nearest(path, known) {
            Some(closest) => format!("did you mean {closest:?}?"),
            None => format!("keys are {}", known.join(", ")),
        }
    })
}

#[cfg(test)]
mod tests {
    use insta::assert_snapshot;
    use proptest::prelude::*;

    use super::*;

    fn read(texts: &[&str]) -> String {
        let texts = texts.iter().map(ToString::to_string).collect::<Vec<_>>();
        match parse_all(&texts) {
            Ok(all) => all.iter().map(|(name, values)| format!("{name}={values}")).collect::<Vec<_>>().join(" "),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn an_example_repeats_only_valid_values() {
        assert_eq!(example_for("app", "limits.cpu=1"), "for example: --set app=limits.cpu=1");
        assert_eq!(example_for("app", "limits.cpu=x"), "for example: --set app=requests.cpu=250m");
    }

    #[test]
    fn values_are_read() {
        assert_eq!(
            read(&["web=limits.memory=1.5Gi,requests.cpu=0.25", "log=requests.memory=64Mi"]),
            "log=requests.memory=64Mi web=requests.cpu=250m,limits.memory=1536Mi"
        );
    }

    #[test]
    fn errors_name_the_invalid_part() {
        assert_snapshot!(read(&["app=request.cpu=250m"]), @r#"--set "app=request.cpu=250m": unknown key "request.cpu" at column 5; did you mean "requests.cpu"?"#);
        assert_snapshot!(read(&["app=requests.cpu=250m,memory=1Gi"]), @r#"--set "app=requests.cpu=250m,memory=1Gi": unknown key "memory" at column 23; keys are requests.cpu, requests.memory, limits.cpu, limits.memory"#);
        assert_snapshot!(read(&["app=requests.cpu=250m,limits.memory=256Mb"]), @r#"--set "app=requests.cpu=250m,limits.memory=256Mb": limits.memory at column 37: "256Mb" is not a quantity: unknown unit "Mb" (units are n u m k M G T P E, Ki Mi Gi Ti Pi Ei, or an exponent such as e3)"#);
        assert_snapshot!(read(&["app=requests.memory=256m"]), @r#"--set "app=requests.memory=256m": requests.memory at column 21: "256m" of memory is a fraction of a byte; did you mean 256Mi?"#);
        assert_snapshot!(read(&["app.requests.cpu=250m"]), @r#"--set "app.requests.cpu=250m": did you mean "app=requests.cpu=250m"?"#);
        assert_snapshot!(read(&["app=requests.cpu"]), @r#"--set "app=requests.cpu": "requests.cpu" at column 5 has no value: write it as KEY=QUANTITY, such as requests.cpu=250m"#);
        assert_snapshot!(read(&["app=requests.cpu="]), @r#"--set "app=requests.cpu=": "requests.cpu=" at column 18 has no value: write it as KEY=QUANTITY, such as requests.cpu=250m"#);
        assert_snapshot!(read(&["cpu=250m"]), @r#"--set "cpu=250m": unknown key "cpu" at column 1; write requests.cpu or limits.cpu"#);
        assert_snapshot!(read(&["app="]), @r#"--set "app=": "" at column 5 has no value: write it as KEY=QUANTITY, such as requests.cpu=250m"#);
        assert_snapshot!(read(&["app"]), @r#"--set "app" names no container: write it as CONTAINER=requests.cpu=250m,limits.memory=256Mi"#);
        assert_snapshot!(read(&["requests.cpu=250m"]), @r#"--set "requests.cpu=250m" names no container: write it as CONTAINER=requests.cpu=250m,limits.memory=256Mi"#);
        assert_snapshot!(read(&["=requests.cpu=250m"]), @r#"--set "=requests.cpu=250m" names no container: write it as CONTAINER=requests.cpu=250m,limits.memory=256Mi"#);
        assert_snapshot!(read(&["app=requests.cpu=1,requests.cpu=2"]), @r#"--set "app=requests.cpu=1,requests.cpu=2": requests.cpu at column 20 is duplicated"#);
        assert_snapshot!(read(&["app=requests.cpu=1", "app=limits.cpu=2"]), @r#"container "app" is in more than one --set: write all its values in one, separated by commas"#);
        assert_snapshot!(read(&["app=requests.cpu=\u{1b}[2J"]), @r#"--set "app=requests.cpu=\u{1b}[2J": requests.cpu at column 18: "\u{1b}[2J" is not a quantity: write a number with an optional unit, such as 250m, 0.5 or 256Mi"#);
    }

    proptest! {
        #[test]
        fn errors_never_contain_control_characters(text in "(.|[\\x00-\\x1f]){0,60}") {
            if let Err(error) = parse(&text) {
                prop_assert!(!error.to_string().chars().any(char::is_control));
            }
        }

        #[test]
        fn displayed_values_round_trip(values in crate::core::testing::any_resources()) {
            // Less than a page of memory is rejected as a unit mistake.
            let is_below_a_page = |(key, value): (ResourceKey, u64)| !key.is_cpu() && (1..4096).contains(&value);
            prop_assume!(!values.is_empty() && !values.present().any(is_below_a_page));
            prop_assert_eq!(parse(&format!("app={values}")).unwrap(), ("app".to_owned(), values));
        }
    }
}
