//! The glob patterns of Argo CD and Flux: `*`, `**`, `?`, `[a-z]`, `[!a]`, `{a,b}`, and `\` to escape.

use std::sync::{Arc, LazyLock};

use regex::Regex;

use crate::repository::memo::Memo;

/// An owner is translated again for each edit that is tried.
static COMPILED: LazyLock<Memo<String, Glob>> = LazyLock::new(Memo::default);

/// An invalid pattern matches nothing, as in both controllers.
#[derive(Clone, Debug)]
pub(crate) struct Glob(Option<Arc<Regex>>);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wildcards {
    /// `/` is a character like any other, so `**/` needs at least one directory.
    CrossDirectories,
    /// Only `**` matches `/`, and `**/` also matches no directory.
    StayInDirectory,
}

impl Glob {
    pub(crate) fn new(pattern: &str, wildcards: Wildcards) -> Self {
        let Some(expression) = translate(pattern, wildcards) else { return Self(None) };
        COMPILED.get_or_compute(expression.clone(), || Self(Regex::new(&expression).ok().map(Arc::new)))
    }

    pub(crate) fn matches(&self, path: &str) -> bool {
        self.0.as_ref().is_some_and(|regex| regex.is_match(path))
    }
}

fn translate(pattern: &str, wildcards: Wildcards) -> Option<String> {
    let stays = wildcards == Wildcards::StayInDirectory;
    let any = if stays { "[^/]" } else { "." };
    let mut expression = String::new();
    let mut open_braces = 0_usize;
    let mut rest = pattern.chars().peekable();

    while let Some(next) = rest.next() {
        match next {
            '*' if stays && rest.next_if_eq(&'*').is_some() => {
                expression.push_str(if rest.next_if_eq(&'/').is_some() { "(?:.+/)?" } else { ".+" });
            }
            '*' => expression.extend([any, "*"]),
            '?' => expression.push_str(any),
            '[' => {
                let is_negated = rest.next_if(|first| *first == '!' || stays && *first == '^').is_some();
                let members = std::iter::from_fn(|| rest.next_if(|member| *member != ']')).collect::<String>();
                rest.next()?;
                let members = regex::escape(&members).replace(r"\-", "-");
                expression.extend([if is_negated { "[^" } else { "[" }, members.as_str(), "]"]);
            }
            '{' => {
                open_braces += 1;
                expression.push_str("(?:");
            }
            ',' if open_braces > 0 => expression.push('|'),
            '}' if open_braces > 0 => {
                open_braces -= 1;
                expression.push(')');
            }
            '\\' => expression.push_str(&regex::escape(&rest.next()?.to_string())),
            literal => expression.push_str(&regex::escape(&literal.to_string())),
        }
    }
    Some(format!("^{expression}$"))
}
