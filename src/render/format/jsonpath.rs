//! `-o jsonpath=TEMPLATE`: the common subset of kubectl's syntax, with fields, indexes, `[*]`, filters, `range` and
//! quoted text.

use serde_json::Value;

/// A node of a parsed template.
#[derive(Debug, PartialEq)]
enum TemplateNode {
    Text(String),
    Path(Vec<PathSegment>),
    /// Repeated for each value that the path matches.
    Range(Vec<PathSegment>, Vec<TemplateNode>),
}

/// One segment of a path.
#[derive(Debug, PartialEq)]
enum PathSegment {
    Field(String),
    /// A negative index counts from the end.
    Index(i64),
    /// `[*]` or `.*`.
    All,
    /// `[?(@.path=="literal")]`, or `!=` if `is_equality` is `false`.
    Filter {
        path: Vec<PathSegment>,
        is_equality: bool,
        literal: String,
    },
}

/// Renders the template. Missing fields are empty, as in kubectl.
pub(crate) fn print(template: &str, document: &Value) -> Result<String, String> {
    // A template without braces is treated as one path.
    let braced = format!("{{{template}}}");
    let template = if template.contains('{') { template } else { &braced };
    let mut tokens = tokenize(template)?.into_iter();
    let (nodes, has_end) = parse_nodes(&mut tokens)?;
    if has_end {
        return Err("{end} without {range}".to_owned());
    }
    let mut out = String::new();
    write(&nodes, document, &mut out);
    Ok(out)
}

/// A token: literal text, or the content of a pair of braces.
enum TemplateToken {
    Text(String),
    Braces(String),
}

fn tokenize(template: &str) -> Result<Vec<TemplateToken>, String> {
    let (mut tokens, mut rest) = (Vec::new(), template);
    while let Some((text, remainder)) = rest.split_once('{') {
        let end = find_unquoted(remainder, '}').ok_or_else(|| format!("no closing brace after {remainder:?}"))?;
        tokens
            .extend([TemplateToken::Text(text.to_owned()), TemplateToken::Braces(remainder[..end].trim().to_owned())]);
        rest = &remainder[end + 1..];
    }
    tokens.push(TemplateToken::Text(rest.to_owned()));
    Ok(tokens)
}

/// The position of the first unquoted `delimiter`.
fn find_unquoted(text: &str, delimiter: char) -> Option<usize> {
    let (mut quote, mut is_escaped) = (None, false);
    text.char_indices().find_map(|(at, c)| {
        match quote {
            Some(_) if is_escaped => is_escaped = false,
            Some(_) if c == '\\' => is_escaped = true,
            Some(open) if open == c => quote = None,
            None if c == '"' || c == '\'' => quote = Some(c),
            None if c == delimiter => return Some(at),
            Some(_) | None => {}
        }
        None
    })
}

/// Parses up to the end of input or an `{end}`. The flag is `true` if an `{end}` was found.
fn parse_nodes(tokens: &mut impl Iterator<Item = TemplateToken>) -> Result<(Vec<TemplateNode>, bool), String> {
    let mut nodes = Vec::new();
    while let Some(token) = tokens.next() {
        nodes.push(match token {
            TemplateToken::Text(text) => TemplateNode::Text(text),
            TemplateToken::Braces(inner) if inner == "end" => return Ok((nodes, true)),
            TemplateToken::Braces(inner) => match (inner.strip_prefix("range "), unquote(&inner)) {
                (Some(list), _) => {
                    let (body, has_end) = parse_nodes(tokens)?;
                    if !has_end {
                        return Err(format!("{{{inner}}} has no {{end}}"));
                    }
                    TemplateNode::Range(parse_path(list.trim())?, body)
                }
                (None, Some(text)) => TemplateNode::Text(text),
                (None, None) => TemplateNode::Path(parse_path(&inner)?),
            },
        });
    }
    Ok((nodes, false))
}

/// Removes quotes and expands escapes; `None` if the text is not quoted.
fn unquote(text: &str) -> Option<String> {
    let strip_quotes = |quote: char| text.strip_prefix(quote)?.strip_suffix(quote);
    let mut chars = strip_quotes('"').or_else(|| strip_quotes('\''))?.chars();
    let mut out = String::new();
    while let Some(c) = chars.next() {
        if c != '\\' {
            out.push(c);
            continue;
        }
        match chars.next()? {
            'n' => out.push('\n'),
            't' => out.push('\t'),
            escaped @ ('"' | '\'' | '\\') => out.push(escaped),
            other => out.extend(['\\', other]),
        }
    }
    Some(out)
}

fn parse_path(text: &str) -> Result<Vec<PathSegment>, String> {
    let invalid = || format!("{text:?} is not a valid path: use a form such as .items[0].name or .items[*].name");
    let mut rest = text.trim_start_matches(['$', '@']);
    let mut segments = Vec::new();
    while !rest.is_empty() {
        if let Some(remainder) = rest.strip_prefix('[') {
            let end = find_unquoted(remainder, ']').ok_or_else(invalid)?;
            segments.push(parse_bracket(&remainder[..end]).ok_or_else(invalid)?);
            rest = &remainder[end + 1..];
        } else {
            let remainder = rest.strip_prefix('.').ok_or_else(invalid)?;
            let (name, next) = split_field(remainder);
            match name.as_str() {
                // A dot without a name selects the current value, as in `{.}` and `{.[0]}`.
                "" if next.starts_with('[') || next.is_empty() => {}
                "" => return Err(invalid()),
                "*" => segments.push(PathSegment::All),
                _ => segments.push(PathSegment::Field(name)),
            }
            rest = next;
        }
    }
    Ok(segments)
}

/// Splits at the next unescaped `.` or `[` into a field name and the rest.
fn split_field(text: &str) -> (String, &str) {
    let (mut name, mut is_escaped) = (String::new(), false);
    for (at, c) in text.char_indices() {
        match c {
            '\\' if !is_escaped => is_escaped = true,
            '.' | '[' if !is_escaped => return (name, &text[at..]),
            c => {
                name.push(c);
                is_escaped = false;
            }
        }
    }
    (name, "")
}

fn parse_bracket(inner: &str) -> Option<PathSegment> {
    if inner == "*" {
        return Some(PathSegment::All);
    }
    if let Some(filter) = inner.strip_prefix("?(").and_then(|rest| rest.strip_suffix(')')) {
        // The first operator counts, because the literal after it may contain another.
        let (at, operator) = filter.match_indices("==").chain(filter.match_indices("!=")).min()?;
        let (left, right, is_equality) = (&filter[..at], filter[at + operator.len()..].trim(), operator == "==");
        let literal = unquote(right).unwrap_or_else(|| right.to_owned());
        return Some(PathSegment::Filter { path: parse_path(left.trim()).ok()?, is_equality, literal });
    }
    unquote(inner).map(PathSegment::Field).or_else(|| inner.parse().ok().map(PathSegment::Index))
}

fn select_path<'a>(value: &'a Value, path: &[PathSegment]) -> Vec<&'a Value> {
    path.iter().fold(vec![value], |values, segment| {
        values.into_iter().flat_map(|value| select_segment(value, segment)).collect()
    })
}

fn select_segment<'a>(value: &'a Value, segment: &PathSegment) -> Vec<&'a Value> {
    let children = || match value {
        Value::Array(items) => items.iter().collect(),
        Value::Object(fields) => fields.values().collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Vec::new(),
    };
    match segment {
        PathSegment::Field(name) => value.get(name).into_iter().collect(),
        PathSegment::All => children(),
        PathSegment::Index(index) => {
            let items = children();
            let distance = usize::try_from(index.unsigned_abs()).ok();
            let at =
                if *index < 0 { distance.and_then(|distance| items.len().checked_sub(distance)) } else { distance };
            at.and_then(|at| items.get(at).copied()).into_iter().collect()
        }
        PathSegment::Filter { path, is_equality, literal } => {
            // As in kubectl, an item without the field matches neither operator.
            let matches = |found: &&Value| (value_text(found) == *literal) == *is_equality;
            children().into_iter().filter(|child| select_path(child, path).iter().any(matches)).collect()
        }
    }
}

fn value_text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn write(nodes: &[TemplateNode], document: &Value, out: &mut String) {
    for node in nodes {
        match node {
            TemplateNode::Text(text) => out.push_str(text),
            TemplateNode::Path(path) => {
                let values = select_path(document, path).into_iter().filter(|value| !value.is_null()).map(value_text);
                out.push_str(&values.collect::<Vec<_>>().join(" "));
            }
            TemplateNode::Range(path, body) => {
                for value in select_path(document, path) {
                    write(body, value, out);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rstest::rstest;
    use serde_json::json;

    use super::*;

    #[rstest]
    #[case("{.state}", "Done")]
    #[case(".state", "Done")]
    #[case("{$.pods[0].name}", "web-1")]
    #[case("{.pods[-1].name}", "web-2")]
    #[case("{.pods[*].name}", "web-1 web-2")]
    #[case("{.pods[?(@.ready==true)].name}", "web-1")]
    #[case("{.pods[?(@.name!=\"web-1\")].name}", "web-2")]
    #[case("{range .pods[*]}{.name}{\"\\t\"}{.ready}{\"\\n\"}{end}", "web-1\ttrue\nweb-2\tfalse\n")]
    #[case("{.notes.kapr\\.dev/revision} {.notes['kapr.dev/revision']}", "ab12 ab12")]
    #[case(r#"{"\""}{.state}{"\"}"}"#, r#""Done"}"#)]
    #[case(r#"{"a\\n\\"}{'it\'s'}"#, r"a\n\it's")]
    #[case(r#"{.pods[?(@.name!="\"]")].name}"#, "web-1 web-2")]
    #[case(r#"{.pods[?(@.name=="a!=b")].name}"#, "")]
    #[case(r#"{.pods[?(@.missing!="a")].name}"#, "")]
    #[case("run {.run}, {.nothing.there}.", "run 3, .")]
    #[case("{.pods[0]}", r#"{"name":"web-1","ready":true}"#)]
    fn output_matches_kubectl(#[case] template: &str, #[case] want: &str) {
        let pods = json!([{"name": "web-1", "ready": true}, {"name": "web-2", "ready": false}]);
        let document = json!({"state": "Done", "run": 3, "pods": pods, "notes": {"kapr.dev/revision": "ab12"}});
        assert_eq!(print(template, &document).as_deref(), Ok(want));
    }

    #[rstest]
    #[case("{.state")]
    #[case("{range .pods[*]}{.name}")]
    #[case("{end}")]
    #[case("{.pods[x]}")]
    #[case("{state}")]
    fn invalid_templates_are_rejected(#[case] template: &str) {
        assert!(print(template, &json!({})).is_err(), "{template}");
    }

    proptest! {
        #[test]
        fn arbitrary_templates_do_not_panic(template in "[{}.\\[\\]*?()@='\"a-c0-9 -]{0,24}") {
            let _ = print(&template, &json!({"a": [{"b": 1}], "c": "x"}));
        }
    }
}
