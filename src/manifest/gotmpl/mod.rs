//! Reading and editing Helmfile's `*.gotmpl` values files. Template actions (`{{ … }}`) are never evaluated. They are
//! masked with filler of the same length, so that the rest parses as YAML at unchanged byte offsets. If a helmfile
//! tells the environment, [`resolve`] applies instead.

pub(crate) mod resolve;
mod syntax;

use std::ops::Range;

use super::edit::{Edit, apply};
use super::path::{self, Content, Segment};
use crate::source::diagnostic::InputError;

/// Identifies a masked value. An inline action becomes at least this many `z`, because `{{}}` is four bytes long.
pub(crate) const PLACEHOLDER: &str = "zzzz";

/// A text with its template actions masked. An action alone on its line becomes spaces. An inline action becomes a run
/// of `z`, which is valid in a plain scalar.
struct Masked {
    text: String,
    /// The byte ranges of the actions.
    actions: Vec<Range<usize>>,
    /// The byte ranges of the conditionals and loops.
    blocks: Vec<Range<usize>>,
}

fn mask(text: &str) -> Masked {
    let mut masked = String::with_capacity(text.len());
    let mut actions = Vec::new();
    let mut blocks = Vec::new();
    let mut open_blocks = Vec::new();
    // Masking keeps the length, so `masked.len()` is also the current offset in `text`.
    while let Some(start) = text[masked.len()..].find("{{").map(|at| at + masked.len()) {
        let end = text[start..].find("}}").map_or(text.len(), |at| start + at + 2);
        masked.push_str(&text[masked.len()..start]);
        let starts_line = masked.rsplit('\n').next().is_some_and(|line| line.trim().is_empty());
        let ends_line = text[end..].split('\n').next().is_some_and(|rest| rest.trim().is_empty());
        let filler = if starts_line && ends_line { " " } else { "z" };
        masked.push_str(&filler.repeat(end - start));
        match text[start..end].trim_matches(['{', '}', '-', ' ']).split_whitespace().next() {
            Some("if" | "range" | "with" | "define" | "block") => open_blocks.push(start),
            Some("end") => blocks.extend(open_blocks.pop().map(|open| open..end)),
            _ => {}
        }
        actions.push(start..end);
    }
    masked.push_str(&text[masked.len()..]);
    Masked { text: masked, actions, blocks }
}

pub(crate) fn masked(text: &str) -> String {
    mask(text).text
}

/// Like [`masked`], without the text in conditionals and loops.
pub(crate) fn unconditional(text: &str) -> String {
    let scope = resolve::Scope { root: &serde_json::Value::Null, has_all_values: false, keeps_unknown_blocks: false };
    resolve::resolve(text, 0..text.len(), scope).text
}

/// Like [`path::set`], but fails if the edit touches an action or lies in a conditional or a loop.
pub(crate) fn set(text: &str, path: &[Segment], content: Content<'_>) -> Result<String, InputError> {
    let masked = mask(text);
    let edits = path::edits(&masked.text, path, content)?;
    apply_outside(text, path, edits, &[masked.actions, masked.blocks].concat())
}

/// Like [`set`], also in a conditional or a loop. Only a render of the template shows what such an edit does.
pub(crate) fn set_literal(text: &str, path: &[Segment], content: Content<'_>) -> Result<String, InputError> {
    let masked = mask(text);
    apply_outside(text, path, path::edits(&masked.text, path, content)?, &masked.actions)
}

fn apply_outside(
    text: &str,
    path: &[Segment],
    edits: Vec<Edit>,
    templated: &[Range<usize>],
) -> Result<String, InputError> {
    let overlaps =
        |bytes: &Range<usize>| templated.iter().any(|range| range.start < bytes.end && bytes.start < range.end);
    if edits.iter().any(|edit| overlaps(&edit.bytes)) {
        return Err(InputError { span: None, text: format!("{} is set by a template action", path::dotted(path)) });
    }
    Ok(apply(text, edits))
}
