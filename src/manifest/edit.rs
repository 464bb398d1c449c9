//! Minimal text edits that set a container's requests and limits. Comments, order and quoting are preserved.

use std::fmt::Write as _;
use std::ops::Range;

use super::layout::Layout;
use super::tree::{Document, Entry, Node, Quotes, Value};
use super::workloads::field;
use crate::core::model::resources::quantity::{Bytes, Millicores};
use crate::core::model::resources::{ResourceKey, Resources};
use crate::source::diagnostic::InputError;

/// A byte range and its replacement.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Edit {
    pub bytes: Range<usize>,
    pub text: String,
}

/// Applies edits. Those at the same offset keep their order.
pub(crate) fn apply(text: &str, mut edits: Vec<Edit>) -> String {
    edits.sort_by_key(|edit| edit.bytes.start);
    let mut out = String::with_capacity(text.len() + edits.iter().map(|edit| edit.text.len()).sum::<usize>());
    let mut at = 0;
    for edit in edits {
        out.push_str(&text[at..edit.bytes.start]);
        out.push_str(&edit.text);
        at = edit.bytes.end;
    }
    out.push_str(&text[at..]);
    out
}

/// `requests` and `limits`, each with its keys.
const SECTIONS: [(&str, [ResourceKey; 2]); 2] = [
    ("requests", [ResourceKey::RequestsCpu, ResourceKey::RequestsMemory]),
    ("limits", [ResourceKey::LimitsCpu, ResourceKey::LimitsMemory]),
];

/// The container's resources. An invalid quantity is read as absent, so that an edit overwrites it.
pub(crate) fn read(container: &Node) -> Result<Resources, InputError> {
    let mut current = Resources::default();
    let Some(resources) = field(container, "resources")? else { return Ok(current) };
    for (section, keys) in SECTIONS {
        let Some(quantities) = field(resources, section)? else { continue };
        for key in keys {
            let text = field(quantities, resource_name(key))?.and_then(Node::text);
            current.set(key, text.and_then(|text| parse_quantity(key, text)));
        }
    }
    Ok(current)
}

/// A quantity in millicores or bytes. A fraction of a byte is dropped, as in the view of a template, so that a manifest
/// with `1.2Gi` equals the template that it has made.
pub(crate) fn parse_quantity(key: ResourceKey, text: &str) -> Option<u64> {
    if key.is_cpu() {
        Millicores::parse(text).ok().map(Millicores::get)
    } else {
        Bytes::parse_floor(text).ok().map(|(bytes, _)| bytes.get())
    }
}

/// The sections in which `changes` sets a value, each with those values.
fn changed_sections(changes: &Resources) -> impl Iterator<Item = (&'static str, Vec<(ResourceKey, u64)>)> {
    SECTIONS.into_iter().filter_map(|(section, keys)| {
        let values = changes.present().filter(|(key, _)| keys.contains(key)).collect::<Vec<_>>();
        (!values.is_empty()).then_some((section, values))
    })
}

const fn resource_name(key: ResourceKey) -> &'static str {
    if key.is_cpu() { "cpu" } else { "memory" }
}

/// Builds edits for one document.
pub(crate) struct Writer<'a> {
    pub text: &'a str,
    pub document: &'a Document,
}

impl Writer<'_> {
    /// The edits that set `changes` on a container. Edits at the same offset apply in the order returned.
    pub(crate) fn container_edits(&self, container: &Node, changes: &Resources) -> Result<Vec<Edit>, InputError> {
        self.reject_referenced_anchor(container)?;
        match container.entry("resources") {
            None => Ok(vec![self.insert_resources(container, changes)?]),
            Some(resources) => self.edit_resources(container, resources, changes),
        }
    }

    /// Like `container_edits`, for the resources at `path` below a map. Missing keys are created.
    pub(crate) fn edits_below(&self, map: &Node, path: &[&str], changes: &Resources) -> Result<Vec<Edit>, InputError> {
        self.reject_referenced_anchor(map)?;
        let Some((first, rest)) = path.split_first() else { return Ok(Vec::new()) };
        let json = uses_json_style(map);
        let nested = in_flow_maps(rest, flow_style_resources(changes, json), json);
        let block = block_style_resources(path, changes, key_indent(map), self.layout());
        match map.entry(first) {
            Some(entry) if rest.is_empty() => self.edit_resources(map, entry, changes),
            Some(entry) if !entry.value.entries().is_empty() => self.edits_below(&entry.value, rest, changes),
            Some(entry) if entry.value.is_empty() => Ok(vec![self.fill(map, entry, &nested, &block)]),
            Some(entry) => Err(InputError::at(entry.value.span, format!("{first} is not a map"))),
            None if map.is_flow_map() => Ok(vec![self.append(map, &flow_entry(first, &nested, json))]),
            None => Ok(vec![self.append(map, &block)]),
        }
    }

    /// Updates the existing `resources` field of a map. Throughout this file, `json` selects JSON syntax for new text.
    fn edit_resources(&self, map: &Node, resources: &Entry, changes: &Resources) -> Result<Vec<Edit>, InputError> {
        let json = uses_json_style(map);
        self.reject_referenced_anchor(&resources.value)?;
        reject_alias(&resources.value)?;
        if resources.value.entries().is_empty() {
            if resources.value.text().is_some() || !resources.value.items().is_empty() {
                return Err(InputError::at(resources.value.span, format!("{} is not a map", resources.name())));
            }
            let block = block_style_resources(&[resources.name()], changes, key_indent(map), self.layout());
            return Ok(vec![self.fill(map, resources, &flow_style_resources(changes, json), &block)]);
        }
        let (mut edits, mut additions) = (Vec::new(), Vec::new());
        for (section, values) in changed_sections(changes) {
            match resources.value.entry(section) {
                None => additions.push(self.insert_section(&resources.value, section, &values, json)),
                Some(entry) => {
                    self.reject_referenced_anchor(&entry.value)?;
                    edits.extend(self.edit_quantities(&resources.value, entry, &values, json)?);
                }
            }
        }
        edits.extend(additions);
        Ok(edits)
    }

    /// Fails if the node has an anchor that an alias refers to, because the edit would apply there too.
    pub(super) fn reject_referenced_anchor(&self, node: &Node) -> Result<(), InputError> {
        if node.anchor != 0 && self.document.aliased_anchors.contains(&node.anchor) {
            return Err(InputError::at(
                node.span,
                "a YAML alias refers to this node; replace the alias with its values",
            ));
        }
        Ok(())
    }

    /// Updates and adds quantities in an existing `requests` or `limits`.
    fn edit_quantities(
        &self,
        resources: &Node,
        section: &Entry,
        values: &[(ResourceKey, u64)],
        json: bool,
    ) -> Result<Vec<Edit>, InputError> {
        reject_alias(&section.value)?;
        if section.value.entries().is_empty() {
            let block = block_style_section(section.name(), values, key_indent(resources), self.layout());
            return Ok(vec![self.fill(resources, section, &flow_quantities(values, json), &block)]);
        }
        // Additions go last: filling an empty value and appending an entry after it insert at the same offset.
        let (mut edits, mut additions) = (Vec::new(), Vec::new());
        for &(key, value) in values {
            let text = key.exact(value);
            let Some(entry) = section.value.entry(resource_name(key)) else {
                let entry = flow_entry(resource_name(key), &quote_if_json(&text, json), json);
                additions.push(self.append(&section.value, &entry));
                continue;
            };
            self.reject_referenced_anchor(&entry.value)?;
            match &entry.value.value {
                Value::Scalar { style: Quotes::Block, .. }
                | Value::List { .. }
                | Value::Map { .. }
                | Value::Alias { .. } => {
                    return Err(InputError::at(entry.value.span, format!("{key} is not a single-line scalar")));
                }
                Value::Null => edits.push(self.replace_empty(entry, &quote_if_json(&text, json))),
                Value::Scalar { style, .. } => {
                    let text = match style {
                        Quotes::Single => format!("'{text}'"),
                        Quotes::Double => format!("\"{text}\""),
                        Quotes::None | Quotes::Block => quote_if_json(&text, json),
                    };
                    edits.push(Edit { bytes: entry.value.bytes.clone(), text });
                }
            }
        }
        edits.extend(additions);
        Ok(edits)
    }

    /// Replaces an empty value, `null`, `{}` or `[]` in the style of its map: yamllint and prettier disagree about the
    /// spaces in flow style. `flow` is the value, and `block` is the whole entry.
    pub(super) fn fill(&self, map: &Node, entry: &Entry, flow: &str, block: &str) -> Edit {
        let Some(nested) = block.find(self.layout().newline).filter(|_| !map.is_flow_map()) else {
            return self.replace_empty(entry, flow);
        };
        let start = self.after_colon(entry);
        let value = if entry.value.end().is_some() { entry.value.bytes.clone() } else { start..start };
        let end = self.line_end(value.end);
        // Comments stay on the line of the key.
        let before = self.text.get(start..value.start).unwrap_or_default().trim_end();
        Edit { bytes: start..end, text: [before, &self.text[value.end..end], &block[nested..]].concat() }
    }

    /// Replaces an empty value, `null` or `{}` within its line.
    fn replace_empty(&self, entry: &Entry, value: &str) -> Edit {
        if entry.value.bytes.is_empty() || entry.value.end().is_none() {
            // An empty value has no reliable position, so insert after the colon.
            let at = self.after_colon(entry);
            return Edit { bytes: at..at, text: format!(" {value}") };
        }
        Edit { bytes: entry.value.bytes.clone(), text: value.to_owned() }
    }

    fn after_colon(&self, entry: &Entry) -> usize {
        entry.key.bytes.end + self.text[entry.key.bytes.end..].find(':').map_or(0, |at| at + 1)
    }

    /// The offset of the line break after `byte`.
    fn line_end(&self, byte: usize) -> usize {
        let rest = &self.text[byte..];
        let line = rest.find('\n').map_or(rest, |end| &rest[..end]);
        byte + line.strip_suffix('\r').unwrap_or(line).len()
    }

    fn insert_section(&self, resources: &Node, section: &str, values: &[(ResourceKey, u64)], json: bool) -> Edit {
        if resources.is_flow_map() {
            return self.append(resources, &flow_entry(section, &flow_quantities(values, json), json));
        }
        self.append(resources, &block_style_section(section, values, key_indent(resources), self.layout()))
    }

    /// Inserts `resources` after `image`, or else after `name`.
    fn insert_resources(&self, container: &Node, changes: &Resources) -> Result<Edit, InputError> {
        if !matches!(container.value, Value::Map { flow: false, .. }) {
            let json = uses_json_style(container);
            return Ok(self.append(container, &flow_entry("resources", &flow_style_resources(changes, json), json)));
        }
        let is_single_line = |node: &&Node| match &node.value {
            Value::Scalar { style, text } => *style != Quotes::Block && !text.contains('\n'),
            _ => false,
        };
        let preceding = ["image", "name"].iter().find_map(|name| container.get(name).filter(is_single_line));
        let preceding =
            preceding.ok_or_else(|| InputError::at(container.span, "this container has no single-line name"))?;
        let indent = key_indent(container);
        let text = block_style_resources(&["resources"], changes, indent, self.layout());
        Ok(self.insert_line_after(preceding.bytes.end, indent, &text))
    }

    /// Appends an entry to a non-empty map.
    pub(super) fn append(&self, map: &Node, entry: &str) -> Edit {
        // An entry without a value ends after the colon that follows its key.
        let end = map.entries().last().and_then(|last| last.value.end().or_else(|| last.key.end().map(|end| end + 1)));
        let end = end.unwrap_or(map.bytes.end);
        if map.is_flow_map() {
            return Edit { bytes: end..end, text: format!(", {entry}") };
        }
        if let Some(last) = map.entries().last().filter(|last| self.ends_in_open_scalar(&last.value)) {
            let at = last.key.bytes.start;
            return Edit { bytes: at..at, text: format!("{entry}{}", self.layout().line(key_indent(map))) };
        }
        self.insert_line_after(end, key_indent(map), entry)
    }

    /// Whether the node ends in a block scalar whose value a following line would change: one that is empty, keeps its
    /// blank lines, or ends the file without a line break.
    pub(super) fn ends_in_open_scalar(&self, node: &Node) -> bool {
        if let Value::Scalar { style: Quotes::Block, text } = &node.value {
            let is_unterminated = node.bytes.end >= self.text.len() && !self.text.ends_with('\n');
            return text.trim().is_empty() || text.ends_with("\n\n") || is_unterminated;
        }
        let last = node.entries().last().map(|entry| &entry.value).or(node.items().last());
        last.is_some_and(|last| self.ends_in_open_scalar(last))
    }

    /// Inserts a line after the one that contains `byte`, so that a trailing comment stays in place.
    pub(super) fn insert_line_after(&self, byte: usize, indent: usize, text: &str) -> Edit {
        // A block scalar ends after its last line break and the indentation that follows.
        let at = self.line_end(self.text[..byte].trim_end().len());
        Edit { bytes: at..at, text: format!("{}{text}", self.layout().line(indent)) }
    }

    pub(super) fn layout(&self) -> Layout {
        Layout::default().within(self.text, &self.document.root)
    }
}

/// The line ending that a text uses.
pub(crate) fn newline(text: &str) -> &'static str {
    if text.find('\n').is_some_and(|at| text[..at].ends_with('\r')) { "\r\n" } else { "\n" }
}

/// Whether the map is a flow map whose first key is double-quoted. It is then taken for JSON, and must stay valid JSON.
pub(crate) fn uses_json_style(map: &Node) -> bool {
    let is_quoted = |entry: &Entry| matches!(entry.key.value, Value::Scalar { style: Quotes::Double, .. });
    map.is_flow_map() && map.entries().first().is_some_and(is_quoted)
}

/// The indentation of the keys in a block map.
pub(super) fn key_indent(map: &Node) -> usize {
    // A key with a tag or an anchor starts further right.
    map.entries().iter().map(|entry| entry.key.span.column - 1).min().unwrap_or(0)
}

pub(crate) fn quote_if_json(text: &str, json: bool) -> String {
    if json { format!("\"{text}\"") } else { text.to_owned() }
}

/// `key: value` in a flow map.
pub(super) fn flow_entry(key: &str, value: &str, json: bool) -> String {
    format!("{}: {value}", if json { serde_json::Value::from(key).to_string() } else { key_text(key) })
}

/// `{a: {b: value}}` for the keys `a` and `b`.
pub(super) fn in_flow_maps(keys: &[&str], value: String, json: bool) -> String {
    keys.iter().rev().fold(value, |inner, key| format!("{{{}}}", flow_entry(key, &inner, json)))
}

fn flow_style_resources(changes: &Resources, json: bool) -> String {
    let entries =
        changed_sections(changes).map(|(section, values)| flow_entry(section, &flow_quantities(&values, json), json));
    format!("{{{}}}", entries.collect::<Vec<_>>().join(", "))
}

fn flow_quantities(values: &[(ResourceKey, u64)], json: bool) -> String {
    let entries = values
        .iter()
        .map(|&(key, value)| flow_entry(resource_name(key), &quote_if_json(&key.exact(value), json), json));
    format!("{{{}}}", entries.collect::<Vec<_>>().join(", "))
}

/// With quotes if YAML would read it as anything but this string, as it does `yes` and `007`.
fn key_text(key: &str) -> String {
    let has_plain_start = key.starts_with(|first: char| first.is_alphabetic() || first == '_');
    let has_plain_characters = key.chars().all(|next| next.is_alphanumeric() || "_-./ ".contains(next));
    let is_keyword =
        ["y", "n", "yes", "no", "on", "off", "true", "false", "null"].contains(&key.to_lowercase().as_str());

    let is_plain = has_plain_start && has_plain_characters && !is_keyword && !key.ends_with(' ');
    if is_plain { key.to_owned() } else { serde_json::Value::from(key).to_string() }
}

/// Keys in block style, each nested in the one before, at `indent`. The caller indents the first line.
pub(super) fn nested_keys(keys: &[&str], indent: usize, layout: Layout) -> String {
    let line = |(depth, key): (usize, String)| match depth {
        0 => format!("{key}:"),
        _ => format!("{}{key}:", layout.line(indent + depth * layout.map_indent)),
    };
    keys.iter().map(|key| key_text(key)).enumerate().map(line).collect()
}

/// `requests` and `limits` nested under the keys of `path`, at `indent`. The caller indents the first line.
pub(super) fn block_style_resources(path: &[&str], changes: &Resources, indent: usize, layout: Layout) -> String {
    let mut text = nested_keys(path, indent, layout);
    let indent = indent + path.len() * layout.map_indent;
    for (section, values) in changed_sections(changes) {
        let _ = write!(text, "{}{}", layout.line(indent), block_style_section(section, &values, indent, layout));
    }
    text
}

/// `requests:` or `limits:` at `indent`, with its quantities. The caller indents the first line.
fn block_style_section(section: &str, values: &[(ResourceKey, u64)], indent: usize, layout: Layout) -> String {
    let start = layout.line(indent + layout.map_indent);
    let lines = values.iter().map(|&(key, value)| format!("{start}{}: {}", resource_name(key), key.exact(value)));
    format!("{section}:{}", lines.collect::<String>())
}

/// Fails if the node is an alias: it has no entries to edit, and replacing it would drop the values that it refers to.
pub(super) fn reject_alias(node: &Node) -> Result<(), InputError> {
    if matches!(node.value, Value::Alias { .. }) {
        return Err(InputError::at(node.span, "cannot edit a YAML alias; replace it with its values"));
    }
    Ok(())
}
