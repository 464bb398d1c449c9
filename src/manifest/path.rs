//! Edits at a path in a YAML file. A path can lead through lists and into YAML embedded in a block scalar, such as an
//! inline patch or the `helm.values` of an Argo CD Application.

mod anchor;
mod append;
#[cfg(test)]
mod generated;
mod own_block;

use std::fmt::Write as _;

use serde_json::Value as Json;
use serde_saphyr::DuplicateKeyPolicy;

pub(crate) use self::anchor::set_at_anchor;
pub(crate) use self::append::append;
pub(crate) use self::own_block::with_own_block;
use super::edit::{
    Edit, Writer, apply, block_style_resources, flow_entry, in_flow_maps, key_indent, nested_keys, newline,
    reject_alias, uses_json_style,
};
use super::embedded::EmbeddedYaml;
use super::layout::Layout;
use super::tree::{Document, Node, Quotes, Value, parse};
use crate::core::base::quote::quote;
use crate::core::model::resources::{ResourceKey, Resources};
use crate::source::diagnostic::InputError;
use crate::source::text::documents;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Segment {
    /// The index of a YAML document: in the file if this is the first segment, otherwise in the block scalar that the
    /// path has reached.
    Document(usize),
    Key(String),
    Index(usize),
}

/// The kind of node at the end of a path.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Shape {
    /// A container, which has or gets a `resources` field.
    Container,
    /// A map of `requests` and `limits`.
    Resources,
    /// A single quantity, such as `cpuRequest`.
    Quantity(ResourceKey),
}

/// What an edit writes at the end of its path.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Content<'a> {
    Values(Shape, &'a Resources),
    /// A number or a string, with its exact spelling.
    Scalar(&'a Json),
}

/// Parses `web.resources` or `services[1].resources`.
pub(crate) fn segments(path: &str) -> Vec<Segment> {
    let segment = |part: &str| match part.strip_suffix(']').and_then(|index| index.parse().ok()) {
        Some(index) => Segment::Index(index),
        None => Segment::Key(part.to_owned()),
    };
    path.split(['.', '[']).filter(|part| !part.is_empty()).map(segment).collect()
}

/// The inverse of [`segments`]. Documents are omitted.
pub(crate) fn dotted(path: &[Segment]) -> String {
    path.iter().fold(String::new(), |mut text, segment| {
        let _ = match segment {
            Segment::Document(_) => Ok(()),
            Segment::Key(key) => write!(text, "{}{key}", if text.is_empty() { "" } else { "." }),
            Segment::Index(index) => write!(text, "[{index}]"),
        };
        text
    })
}

/// Each document as JSON, indexed like [`Segment::Document`], with aliases resolved. An invalid document is `null`.
pub(crate) fn json_documents(text: &str) -> Vec<Json> {
    documents(text).iter().map(|document| parse_document(document.text).unwrap_or_default()).collect()
}

/// The node at a path that starts with a [`Segment::Document`], or `null`.
pub(crate) fn value_at(text: &str, path: &[Segment]) -> Json {
    path.iter().fold(Json::from(text), |node, segment| match segment {
        Segment::Document(index) => {
            json_documents(node.as_str().unwrap_or_default()).into_iter().nth(*index).unwrap_or_default()
        }
        Segment::Key(key) => node[key].clone(),
        Segment::Index(index) => node[index].clone(),
    })
}

/// Whether every document parses.
pub(crate) fn is_well_formed(text: &str) -> bool {
    documents(text).iter().all(|document| parse_document(document.text).is_some())
}

/// Whether every document parses and repeats no key, as two manifests without a separator do.
pub(crate) fn is_unambiguous(text: &str) -> bool {
    documents(text).iter().all(|document| parse_with(document.text, DuplicateKeyPolicy::Error).is_some())
}

fn parse_document(text: &str) -> Option<Json> {
    parse_with(text, DuplicateKeyPolicy::LastWins)
}

fn parse_with(text: &str, duplicates: DuplicateKeyPolicy) -> Option<Json> {
    // Lift the parser's size limits, so that large manifests parse. The depth limit is the same as in `tree`.
    // Comments are skipped, because the parser buffers only a few in a row.
    let max = usize::MAX;
    let budget = serde_saphyr::budget! {
    max_depth: 200, max_events: max, max_nodes: max, max_total_scalar_bytes: max, enforce_alias_anchor_ratio: false,
    };
    let options = serde_saphyr::options! {
    budget: budget, with_snippet: false, strict_booleans: true, duplicate_keys: duplicates,
    emit_comments: false,
    };
    crate::yaml::to_json(text, &options)
}

/// `parse` omits empty documents, so this matches by byte offset instead of by index.
fn document_at<'a>(text: &str, parsed: &'a [Document], index: usize) -> Option<&'a Document> {
    let range = documents(text).get(index).map(|document| document.start..=document.start + document.text.len())?;
    parsed.iter().find(|document| range.contains(&document.root.bytes.start))
}

/// The edits that write `content` at `path`, which starts with a [`Segment::Document`]. Missing maps are created.
pub(super) fn edits(text: &str, path: &[Segment], content: Content<'_>) -> Result<Vec<Edit>, InputError> {
    edits_in(text, &parse(text)?, path, content)
}

fn edits_in(text: &str, parsed: &[Document], path: &[Segment], content: Content<'_>) -> Result<Vec<Edit>, InputError> {
    let missing = || InputError { span: None, text: format!("{} does not exist", dotted(path)) };
    let Some((Segment::Document(index), path)) = path.split_first() else { return Err(missing()) };
    let document = document_at(text, parsed, *index);
    // The first `required_len` segments must exist. Only the keys after the last list or block scalar can be
    // created, and a container never is.
    let required_len = path.iter().rposition(|segment| !matches!(segment, Segment::Key(_))).map_or(0, |at| at + 1);
    let required_len = if matches!(content, Content::Values(Shape::Container, _)) { path.len() } else { required_len };
    let keys = path[required_len..].iter().map(|segment| dotted(std::slice::from_ref(segment))).collect::<Vec<_>>();
    let keys = keys.iter().map(String::as_str).collect::<Vec<_>>();
    let Some(document) = document.filter(|document| !document.root.is_empty()) else {
        // The document is empty or missing. It can be filled only if no segment must exist and the text has at most
        // one parsed document.
        let empty_map =
            document.filter(|document| document.root.is_empty_map()).map(|document| document.root.bytes.clone());
        let can_create = required_len == 0 && parsed.len() <= 1;
        return can_create.then(|| vec![insert_first_entry(text, empty_map, &keys, content)]).ok_or_else(missing);
    };
    let (writer, mut node) = (Writer { text, document }, &document.root);
    for (at, segment) in path[..required_len].iter().enumerate() {
        writer.reject_referenced_anchor(node)?;
        node = match segment {
            Segment::Key(key) => node.get(key).ok_or_else(missing)?,
            Segment::Index(index) => node.items().get(*index).ok_or_else(missing)?,
            Segment::Document(_) => return embedded_edits(text, node, &path[at..], content),
        };
    }
    reject_path_to_alias(node, &keys)?;
    let scalar = |text: String| scalar_edit(&writer, node, &keys, &text).map(|edit| vec![edit]);
    match content {
        Content::Values(Shape::Container, values) => writer.container_edits(node, values),
        Content::Values(Shape::Resources, values) => writer.edits_below(node, &keys, values),
        Content::Values(Shape::Quantity(key), values) => scalar(quantity_text(key, values)),
        Content::Scalar(value) => scalar(scalar_text(value)),
    }
}

/// The text with `content` written at `path`.
pub(crate) fn set(text: &str, path: &[Segment], content: Content<'_>) -> Result<String, InputError> {
    Ok(apply(text, edits(text, path, content)?))
}

fn embedded_edits(text: &str, node: &Node, path: &[Segment], content: Content<'_>) -> Result<Vec<Edit>, InputError> {
    let inner = EmbeddedYaml::of(text, node)
        .ok_or_else(|| InputError::at(node.span, "cannot edit YAML in a quoted string; use a block scalar (|)"))?;
    // Report an error at the block scalar: its own position is relative to the embedded text, not to the file.
    let edits = edits(&inner.text, path, content).map_err(|error| InputError::at(node.span, error.text))?;
    Ok(edits.iter().map(|edit| inner.to_outer(edit)).collect())
}

/// Fails if the existing part of the path leads to an alias.
fn reject_path_to_alias(mut node: &Node, keys: &[&str]) -> Result<(), InputError> {
    for key in keys {
        let is_map_or_null = !node.entries().is_empty() || node.is_empty();
        if !is_map_or_null {
            break;
        }
        let Some(next) = node.get(key) else { return Ok(()) };
        node = next;
    }
    reject_alias(node)
}

/// Formats a quantity. A bare number is quoted, because a key such as `cpuRequest` may have to hold a string.
fn quantity_text(key: ResourceKey, values: &Resources) -> String {
    let text = key.exact(values.get(key).unwrap_or_default());
    if text.ends_with(|last: char| last.is_ascii_digit()) { format!("\"{text}\"") } else { text }
}

/// A quantity with a unit needs no quotes. Any other string gets them, so that `"1.0"` stays a string.
fn scalar_text(value: &Json) -> String {
    let text = value.as_str().unwrap_or_default();
    let unit = text.trim_start_matches(|next: char| next.is_ascii_digit() || next == '.');
    let has_unit = unit.len() < text.len() && !unit.is_empty() && unit.chars().all(|next| next.is_ascii_alphabetic());
    if has_unit { text.to_owned() } else { value.to_string() }
}

/// Writes the first entry of an empty document, replacing its `{}` if it has one.
fn insert_first_entry(
    text: &str,
    empty_map: Option<std::ops::Range<usize>>,
    keys: &[&str],
    content: Content<'_>,
) -> Edit {
    let newline = newline(text);
    let layout = Layout { newline, ..Layout::default() };
    let scalar = |text: String| format!("{} {text}", nested_keys(keys, 0, layout));
    let entry = match content {
        Content::Values(Shape::Quantity(key), values) => scalar(quantity_text(key, values)),
        Content::Values(Shape::Container | Shape::Resources, values) => block_style_resources(keys, values, 0, layout),
        Content::Scalar(value) => scalar(scalar_text(value)),
    };
    if let Some(bytes) = empty_map {
        return Edit { bytes, text: entry };
    }
    let gap = if text.is_empty() || text.ends_with('\n') { "" } else { newline };
    Edit { bytes: text.len()..text.len(), text: format!("{gap}{entry}{newline}") }
}

/// Sets the scalar at `keys` below `map`, creating missing maps. An existing scalar keeps its quotes.
fn scalar_edit(writer: &Writer<'_>, map: &Node, keys: &[&str], value: &str) -> Result<Edit, InputError> {
    writer.reject_referenced_anchor(map)?;
    let Some((first, rest)) = keys.split_first().filter(|_| !map.entries().is_empty()) else {
        return Err(InputError::at(map.span, "expected a map"));
    };
    let (json, unquoted) = (uses_json_style(map), value.trim_matches('"'));
    let leaf = if json { format!("\"{unquoted}\"") } else { value.to_owned() };
    // The value of `first` in flow style. It is `leaf` itself if `first` is the last key.
    let flow_value = in_flow_maps(rest, leaf, json);
    let block = format!("{} {value}", nested_keys(keys, key_indent(map), writer.layout()));
    let Some(entry) = map.entry(first) else {
        let text = if map.is_flow_map() { flow_entry(first, &flow_value, json) } else { block };
        return Ok(writer.append(map, &text));
    };
    writer.reject_referenced_anchor(&entry.value)?;
    let text = match &entry.value.value {
        _ if entry.value.is_empty() => return Ok(writer.fill(map, entry, &flow_value, &block)),
        _ if !rest.is_empty() => return scalar_edit(writer, &entry.value, rest, value),
        Value::Scalar { style: Quotes::Single, .. } => format!("'{unquoted}'"),
        Value::Scalar { style: Quotes::Double, .. } => format!("\"{unquoted}\""),
        Value::Scalar { style: Quotes::None, .. } => flow_value,
        _ => return Err(InputError::at(entry.value.span, format!("{} is not a single-line scalar", quote(first)))),
    };
    Ok(Edit { bytes: entry.value.bytes.clone(), text })
}

#[cfg(test)]
mod tests;
