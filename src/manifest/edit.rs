//! Minimal text edits that set a container's requests and limits. Comments, order and quoting are preserved.

use std::fmt::Write as _;
use std::ops::Range;

use super::tree::{Document, Entry, Node, Quotes, Value};
use super::workloads::field;
use crate::core::model::quantity::{Bytes, Millicores};
use crate::core::model::resources::{ResourceKey, Resources};
use crate::source::diagnostic::InputError;

/// A byte range and its replacement.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Edit {
    pub bytes: Range<usize>,
    pub text: String,
}

/// `requests` and `limits`, each with its keys.
const SECTIONS: [(&str, [ResourceKey; 2]); 2] = [
    ("requests", [ResourceKey::RequestsCpu, ResourceKey::RequestsMemory]),
    ("limits", [ResourceKey::LimitsCpu, ResourceKey::LimitsMemory]),
];

/// The indentation of a new nested block.
const INDENT: usize = 2;

/// The container's resources. An invalid quantity counts as absent and is replaced.
pub(crate) fn read(container: &Node) -> Result<Resources, InputError> {
    field(container, "resources")?.map_or(Ok(Resources::default()), read_block)
}

/// Reads a map of `requests` and `limits`.
pub(crate) fn read_block(block: &Node) -> Result<Resources, InputError> {
    let mut current = Resources::default();
    for (section, keys) in SECTIONS {
        let Some(amounts) = field(block, section)? else { continue };
        for key in keys {
            let text = field(amounts, resource_name(key))?.and_then(Node::text);
            current.set(key, text.and_then(|text| parse(key, text)));
        }
    }
    Ok(current)
}

fn parse(key: ResourceKey, text: &str) -> Option<u64> {
    if key.is_cpu() {
        Millicores::parse(text).ok().map(Millicores::get)
    } else {
        Bytes::parse(text).ok().map(Bytes::get)
    }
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
    pub(crate) fn edits(&self, container: &Node, changes: &Resources) -> Result<Vec<Edit>, InputError> {
        self.reject_if_aliased(container)?;
        match container.entry("resources") {
            None => Ok(vec![self.insert_resources(container, changes)?]),
            Some(block) => self.edit_resources(block, changes, uses_json_style(container)),
        }
    }

    /// Like `edits`, for the block at `path` below a map. Missing keys are created.
    pub(crate) fn edits_below(&self, map: &Node, path: &[&str], changes: &Resources) -> Result<Vec<Edit>, InputError> {
        self.reject_if_aliased(map)?;
        let Some((first, rest)) = path.split_first() else { return Ok(Vec::new()) };
        let json = uses_json_style(map);
        let is_flow = matches!(map.value, Value::Map { flow: true, .. });
        let as_flow_map = |keys: &[&str]| {
            keys.iter()
                .rev()
                .fold(flow_resources(changes, json), |inner, key| format!("{{{}: {inner}}}", quote_if_json(key, json)))
        };
        match map.entry(first) {
            Some(entry) if rest.is_empty() => self.edit_resources(entry, changes, json),
            Some(entry) if !entry.value.entries().is_empty() => self.edits_below(&entry.value, rest, changes),
            Some(entry) if entry.value.value == Value::Null || entry.value.is_empty_map() => {
                Ok(vec![self.replace_empty(entry, &as_flow_map(rest))])
            }
            Some(entry) => Err(InputError::at(entry.value.place, format!("{first} is not a map"))),
            None if is_flow => {
                Ok(vec![self.append(map, &format!("{}: {}", quote_if_json(first, json), as_flow_map(rest)))])
            }
            None => Ok(vec![self.append(map, &block_below(path, changes, column(map), self.newline()))]),
        }
    }

    fn edit_resources(&self, block: &Entry, changes: &Resources, json: bool) -> Result<Vec<Edit>, InputError> {
        self.reject_if_aliased(&block.value)?;
        if block.value.entries().is_empty() {
            if block.value.text().is_some() || !block.value.items().is_empty() {
                return Err(InputError::at(block.value.place, format!("{} is not a map", block.name())));
            }
            return Ok(vec![self.replace_empty(block, &flow_resources(changes, json))]);
        }
        let mut edits = Vec::new();
        let mut additions = Vec::new();
        for (section, keys) in SECTIONS {
            let values = keys.into_iter().filter_map(|key| changes.get(key).map(|value| (key, value)));
            let values = values.collect::<Vec<_>>();
            if values.is_empty() {
                continue;
            }
            match block.value.entry(section) {
                None => additions.push(self.insert_section(&block.value, section, &values, json)),
                Some(entry) => {
                    self.reject_if_aliased(&entry.value)?;
                    edits.extend(self.edit_amounts(entry, &values, json)?);
                }
            }
        }
        edits.extend(additions);
        Ok(edits)
    }

    /// Fails if an alias refers to the node, because the edit would apply there too.
    pub(super) fn reject_if_aliased(&self, node: &Node) -> Result<(), InputError> {
        if node.anchor != 0 && self.document.aliased_anchors.contains(&node.anchor) {
            return Err(InputError::at(
                node.place,
                "a YAML alias refers to this node; replace the alias with its values",
            ));
        }
        Ok(())
    }

    /// Updates and adds quantities in an existing `requests` or `limits`.
    fn edit_amounts(
        &self,
        section: &Entry,
        values: &[(ResourceKey, u64)],
        json: bool,
    ) -> Result<Vec<Edit>, InputError> {
        if section.value.entries().is_empty() {
            return Ok(vec![self.replace_empty(section, &flow_amounts(values, json))]);
        }
        // Additions go last, because after an empty value both edits start at the same offset.
        let (mut edits, mut additions) = (Vec::new(), Vec::new());
        for &(key, value) in values {
            let text = key.exact(value);
            let Some(entry) = section.value.entry(resource_name(key)) else {
                let entry = format!("{}: {}", quote_if_json(resource_name(key), json), quote_if_json(&text, json));
                additions.push(self.append(&section.value, &entry));
                continue;
            };
            self.reject_if_aliased(&entry.value)?;
            match &entry.value.value {
                Value::Scalar { style: Quotes::Block, .. } | Value::List { .. } | Value::Map { .. } | Value::Alias => {
                    return Err(InputError::at(entry.value.place, format!("{key} is not a single-line scalar")));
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

    /// Replaces an empty value, `null` or `{}`.
    pub(super) fn replace_empty(&self, entry: &Entry, value: &str) -> Edit {
        if entry.value.bytes.is_empty() || entry.value.end().is_none() {
            // An empty value has no reliable position, so insert after the colon.
            let colon = self.text[entry.key.bytes.end..].find(':').map_or(0, |at| at + 1);
            let at = entry.key.bytes.end + colon;
            return Edit { bytes: at..at, text: format!(" {value}") };
        }
        Edit { bytes: entry.value.bytes.clone(), text: value.to_owned() }
    }

    fn insert_section(&self, block: &Node, section: &str, values: &[(ResourceKey, u64)], json: bool) -> Edit {
        if matches!(block.value, Value::Map { flow: true, .. }) {
            return self.append(block, &format!("{}: {}", quote_if_json(section, json), flow_amounts(values, json)));
        }
        let indent = column(block) + INDENT;
        self.append(block, &block_section(section, values, indent, self.newline()))
    }

    /// Inserts `resources` after `image`, or else after `name`.
    fn insert_resources(&self, container: &Node, changes: &Resources) -> Result<Edit, InputError> {
        let Value::Map { entries, flow: false } = &container.value else {
            let json = uses_json_style(container);
            let entry = format!("{}: {}", quote_if_json("resources", json), flow_resources(changes, json));
            return Ok(self.append(container, &entry));
        };
        let is_single_line = |entry: &&Entry| matches!(&entry.value.value, Value::Scalar { style, text } if *style != Quotes::Block && !text.contains('\n'));
        let preceding =
            ["image", "name"].iter().find_map(|name| entries.iter().find(|e| e.name() == *name).filter(is_single_line));
        let preceding =
            preceding.ok_or_else(|| InputError::at(container.place, "this container has no single-line name"))?;
        let indent = column(container);
        let text = block_below(&["resources"], changes, indent, self.newline());
        Ok(self.new_line(preceding.value.bytes.end, indent, &text))
    }

    /// Appends an entry to a non-empty map.
    pub(super) fn append(&self, map: &Node, entry: &str) -> Edit {
        let end = map.entries().last().and_then(|last| last.value.end().or_else(|| last.key.end().map(|end| end + 1)));
        let end = end.unwrap_or(map.bytes.end);
        if matches!(map.value, Value::Map { flow: true, .. }) {
            return Edit { bytes: end..end, text: format!(", {entry}") };
        }
        self.new_line(end, column(map), entry)
    }

    /// Inserts a line after the one that contains `byte`, so that a trailing comment stays in place.
    pub(super) fn new_line(&self, byte: usize, indent: usize, text: &str) -> Edit {
        // A block scalar ends after its last line break.
        let byte = self.text[..byte].trim_end_matches(['\r', '\n']).len();
        let rest = &self.text[byte..];
        let line = rest.find('\n').map_or(rest, |end| &rest[..end]);
        let at = byte + line.strip_suffix('\r').unwrap_or(line).len();
        Edit { bytes: at..at, text: format!("{}{}{text}", self.newline(), " ".repeat(indent)) }
    }

    pub(super) fn newline(&self) -> &'static str {
        newline(self.text)
    }
}

/// The line ending that a text uses.
pub(crate) fn newline(text: &str) -> &'static str {
    if text.find('\n').is_some_and(|at| text[..at].ends_with('\r')) { "\r\n" } else { "\n" }
}

pub(crate) fn uses_json_style(map: &Node) -> bool {
    map.entries().first().is_some_and(|entry| is_json(map, entry))
}

/// A flow map with double-quoted keys is JSON, and must stay valid JSON.
fn is_json(map: &Node, entry: &Entry) -> bool {
    matches!(map.value, Value::Map { flow: true, .. })
        && matches!(entry.key.value, Value::Scalar { style: Quotes::Double, .. })
}

/// The indentation of the keys in a block map.
pub(super) fn column(map: &Node) -> usize {
    // A key with a tag or an anchor starts further right.
    map.entries().iter().map(|entry| entry.key.place.column - 1).min().unwrap_or(0)
}

pub(crate) fn quote_if_json(text: &str, json: bool) -> String {
    if json { format!("\"{text}\"") } else { text.to_owned() }
}

fn flow_resources(changes: &Resources, json: bool) -> String {
    let parts = SECTIONS.into_iter().filter_map(|(section, keys)| {
        let values = keys.into_iter().filter_map(|key| changes.get(key).map(|value| (key, value)));
        let values = values.collect::<Vec<_>>();
        (!values.is_empty()).then(|| format!("{}: {}", quote_if_json(section, json), flow_amounts(&values, json)))
    });
    format!("{{{}}}", parts.collect::<Vec<_>>().join(", "))
}

fn flow_amounts(values: &[(ResourceKey, u64)], json: bool) -> String {
    let values = values.iter().map(|&(key, value)| {
        format!("{}: {}", quote_if_json(resource_name(key), json), quote_if_json(&key.exact(value), json))
    });
    format!("{{{}}}", values.collect::<Vec<_>>().join(", "))
}

/// A resources block nested under `path`, at `indent`. The caller indents the first line.
pub(crate) fn block_below(path: &[&str], changes: &Resources, indent: usize, newline: &str) -> String {
    let mut text = String::new();
    for (depth, key) in path.iter().enumerate() {
        let gap = if depth == 0 { String::new() } else { format!("{newline}{}", " ".repeat(indent + depth * INDENT)) };
        let _ = write!(text, "{gap}{key}:");
    }
    let indent = indent + path.len() * INDENT;
    for (section, keys) in SECTIONS {
        let values = keys.into_iter().filter_map(|key| changes.get(key).map(|value| (key, value)));
        let values = values.collect::<Vec<_>>();
        if !values.is_empty() {
            let inner = block_section(section, &values, indent + INDENT, newline);
            let _ = write!(text, "{newline}{}{inner}", " ".repeat(indent));
        }
    }
    text
}

/// `requests:` or `limits:` with its quantities. The caller indents the first line.
fn block_section(section: &str, values: &[(ResourceKey, u64)], indent: usize, newline: &str) -> String {
    let indent = " ".repeat(indent);
    let lines =
        values.iter().map(|&(key, value)| format!("{newline}{indent}{}: {}", resource_name(key), key.exact(value)));
    format!("{section}:{}", lines.collect::<String>())
}
