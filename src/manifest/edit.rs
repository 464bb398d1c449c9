//! The smallest changes of a text that give a container other requests and limits. Comments, order, quotes and spelling
//! of everything else stay.

use std::fmt::Write as _;
use std::ops::Range;

use super::find::field;
use super::tree::{Document, Entry, Node, Quotes, Value};
use crate::core::quantity::{Bytes, Millicores};
use crate::core::resources::{Key, Resources};
use crate::source::complaint::Fault;

/// Bytes of the text and what shall stand there instead.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Edit {
    pub bytes: Range<usize>,
    pub text: String,
}

/// Requests and limits, each with its keys.
const PARTS: [(&str, [Key; 2]); 2] =
    [("requests", [Key::RequestsCpu, Key::RequestsMemory]), ("limits", [Key::LimitsCpu, Key::LimitsMemory])];

/// How much deeper a new block stands than the field that it belongs to.
const STEP: usize = 2;

/// What the manifest gives the container. What is no quantity counts as absent: it is replaced.
pub fn read(container: &Node) -> Result<Resources, Fault> {
    field(container, "resources")?.map_or(Ok(Resources::default()), read_block)
}

/// The same of what stands under `resources`, or where a chart has it.
pub fn read_block(block: &Node) -> Result<Resources, Fault> {
    let mut have = Resources::default();
    for (part, keys) in PARTS {
        let Some(amounts) = field(block, part)? else { continue };
        for key in keys {
            let text = field(amounts, name(key))?.and_then(Node::text);
            have.set(key, text.and_then(|text| parse(key, text)));
        }
    }
    Ok(have)
}

fn parse(key: Key, text: &str) -> Option<u64> {
    if key.is_cpu() {
        Millicores::parse(text).ok().map(Millicores::get)
    } else {
        Bytes::parse(text).ok().map(Bytes::get)
    }
}

const fn name(key: Key) -> &'static str {
    if key.is_cpu() { "cpu" } else { "memory" }
}

/// Writes the edits for one container.
pub struct Writer<'a> {
    pub text: &'a str,
    pub document: &'a Document,
}

impl Writer<'_> {
    /// The edits that give the container these values, each of which differs from what it has. In order: where two
    /// begin at the same place, the first goes first.
    pub fn edits(&self, container: &Node, changes: &Resources) -> Result<Vec<Edit>, Fault> {
        self.own(container)?;
        match container.entry("resources") {
            None => Ok(vec![self.insert_resources(container, changes)?]),
            Some(block) => self.block(block, changes, speaks_json(container)),
        }
    }

    /// The same for a chart's values: the block is the field `path` of the map, and what is missing of the way there is
    /// added.
    pub fn edits_below(&self, map: &Node, path: &[&str], changes: &Resources) -> Result<Vec<Edit>, Fault> {
        self.own(map)?;
        let Some((first, rest)) = path.split_first() else { return Ok(Vec::new()) };
        let json = speaks_json(map);
        let is_flow = matches!(map.value, Value::Map { flow: true, .. });
        let in_one_line = |keys: &[&str]| {
            keys.iter().rev().fold(flow(changes, json), |inner, key| format!("{{{}: {inner}}}", word(key, json)))
        };
        match map.entry(first) {
            Some(entry) if rest.is_empty() => self.block(entry, changes, json),
            Some(entry) if !entry.value.entries().is_empty() => self.edits_below(&entry.value, rest, changes),
            Some(entry) if entry.value.value == Value::Null || entry.value.is_empty_map() => {
                Ok(vec![self.replace_empty(entry, &in_one_line(rest))])
            }
            Some(entry) => Err(Fault::at(entry.value.place, format!("{first} holds no fields"))),
            None if is_flow => Ok(vec![self.append(map, &format!("{}: {}", word(first, json), in_one_line(rest)))]),
            None => Ok(vec![self.append(map, &block_below(path, changes, column(map), self.newline()))]),
        }
    }

    fn block(&self, block: &Entry, changes: &Resources, json: bool) -> Result<Vec<Edit>, Fault> {
        self.own(&block.value)?;
        if block.value.entries().is_empty() {
            if block.value.text().is_some() || !block.value.items().is_empty() {
                return Err(Fault::at(block.value.place, format!("{} is not a map", block.name())));
            }
            return Ok(vec![self.replace_empty(block, &flow(changes, json))]);
        }
        let mut edits = Vec::new();
        let mut new = Vec::new();
        for (part, keys) in PARTS {
            let values = keys.into_iter().filter_map(|key| changes.get(key).map(|value| (key, value)));
            let values = values.collect::<Vec<_>>();
            if values.is_empty() {
                continue;
            }
            match block.value.entry(part) {
                None => new.push(self.insert_part(&block.value, part, &values, json)),
                Some(entry) => {
                    self.own(&entry.value)?;
                    edits.extend(self.amounts(entry, &values, json)?);
                }
            }
        }
        edits.extend(new);
        Ok(edits)
    }

    /// Refuses what something else refers to: it would change there too.
    pub(super) fn own(&self, node: &Node) -> Result<(), Fault> {
        if node.anchor != 0 && self.document.referred.contains(&node.anchor) {
            return Err(Fault::at(node.place, "something else refers to this by an alias: write the values out"));
        }
        Ok(())
    }

    /// Changes and adds values of a part that is there.
    fn amounts(&self, part: &Entry, values: &[(Key, u64)], json: bool) -> Result<Vec<Edit>, Fault> {
        if part.value.entries().is_empty() {
            return Ok(vec![self.replace_empty(part, &flow_amounts(values, json))]);
        }
        // What is new comes last: behind an entry without a value both begin at the same place.
        let (mut edits, mut new) = (Vec::new(), Vec::new());
        for &(key, value) in values {
            let shown = key.exact(value);
            let Some(entry) = part.value.entry(name(key)) else {
                let entry = format!("{}: {}", word(name(key), json), word(&shown, json));
                new.push(self.append(&part.value, &entry));
                continue;
            };
            self.own(&entry.value)?;
            match &entry.value.value {
                Value::Scalar { style: Quotes::Block, .. } | Value::List { .. } | Value::Map { .. } | Value::Alias => {
                    return Err(Fault::at(entry.value.place, format!("{key} is not a single value on one line")));
                }
                Value::Null => edits.push(self.replace_empty(entry, &word(&shown, json))),
                Value::Scalar { style, .. } => {
                    let text = match style {
                        Quotes::Single => format!("'{shown}'"),
                        Quotes::Double => format!("\"{shown}\""),
                        Quotes::None | Quotes::Block => word(&shown, json),
                    };
                    edits.push(Edit { bytes: entry.value.bytes.clone(), text });
                }
            }
        }
        edits.extend(new);
        Ok(edits)
    }

    /// Puts a value where nothing, `null` or `{}` stands.
    pub(super) fn replace_empty(&self, entry: &Entry, value: &str) -> Edit {
        if entry.value.bytes.is_empty() || entry.value.end().is_none() {
            // Behind the colon: where a value that is not written would be, only the parser knows.
            let colon = self.text[entry.key.bytes.end..].find(':').map_or(0, |at| at + 1);
            let at = entry.key.bytes.end + colon;
            return Edit { bytes: at..at, text: format!(" {value}") };
        }
        Edit { bytes: entry.value.bytes.clone(), text: value.to_owned() }
    }

    fn insert_part(&self, block: &Node, part: &str, values: &[(Key, u64)], json: bool) -> Edit {
        if matches!(block.value, Value::Map { flow: true, .. }) {
            return self.append(block, &format!("{}: {}", word(part, json), flow_amounts(values, json)));
        }
        let indent = column(block) + STEP;
        self.append(block, &block_part(part, values, indent, self.newline()))
    }

    /// A new `resources` behind the image, where people look for it, or else behind the name.
    fn insert_resources(&self, container: &Node, changes: &Resources) -> Result<Edit, Fault> {
        let Value::Map { entries, flow: false } = &container.value else {
            let json = speaks_json(container);
            let entry = format!("{}: {}", word("resources", json), flow(changes, json));
            return Ok(self.append(container, &entry));
        };
        let one_line = |entry: &&Entry| matches!(&entry.value.value, Value::Scalar { style, text } if *style != Quotes::Block && !text.contains('\n'));
        let behind =
            ["image", "name"].iter().find_map(|name| entries.iter().find(|e| e.name() == *name).filter(one_line));
        let behind = behind.ok_or_else(|| Fault::at(container.place, "this container has no name on one line"))?;
        let indent = column(container);
        let text = block_below(&["resources"], changes, indent, self.newline());
        Ok(self.new_line(behind.value.bytes.end, indent, &text))
    }

    /// One more entry at the end of a mapping that has some.
    pub(super) fn append(&self, map: &Node, entry: &str) -> Edit {
        let end = map.entries().last().and_then(|last| last.value.end().or_else(|| last.key.end().map(|end| end + 1)));
        let end = end.unwrap_or(map.bytes.end);
        if matches!(map.value, Value::Map { flow: true, .. }) {
            return Edit { bytes: end..end, text: format!(", {entry}") };
        }
        self.new_line(end, column(map), entry)
    }

    /// A line of its own behind the line that the byte is on, so that a comment there stays where it is.
    pub(super) fn new_line(&self, byte: usize, indent: usize, text: &str) -> Edit {
        // The end of a block of text is behind its last line break.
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

/// How the lines of a text end.
pub fn newline(text: &str) -> &'static str {
    if text.find('\n').is_some_and(|at| text[..at].ends_with('\r')) { "\r\n" } else { "\n" }
}

pub fn speaks_json(map: &Node) -> bool {
    map.entries().first().is_some_and(|entry| is_json(map, entry))
}

/// Keys in quotes in a mapping in flow style: JSON, which has to stay JSON.
fn is_json(map: &Node, entry: &Entry) -> bool {
    matches!(map.value, Value::Map { flow: true, .. })
        && matches!(entry.key.value, Value::Scalar { style: Quotes::Double, .. })
}

/// How far the keys of a block mapping are indented.
pub(super) fn column(map: &Node) -> usize {
    // A key with a tag or an anchor starts further right.
    map.entries().iter().map(|entry| entry.key.place.column - 1).min().unwrap_or(0)
}

pub fn word(text: &str, json: bool) -> String {
    if json { format!("\"{text}\"") } else { text.to_owned() }
}

fn flow(changes: &Resources, json: bool) -> String {
    let parts = PARTS.into_iter().filter_map(|(part, keys)| {
        let values = keys.into_iter().filter_map(|key| changes.get(key).map(|value| (key, value)));
        let values = values.collect::<Vec<_>>();
        (!values.is_empty()).then(|| format!("{}: {}", word(part, json), flow_amounts(&values, json)))
    });
    format!("{{{}}}", parts.collect::<Vec<_>>().join(", "))
}

fn flow_amounts(values: &[(Key, u64)], json: bool) -> String {
    let values =
        values.iter().map(|&(key, value)| format!("{}: {}", word(name(key), json), word(&key.exact(value), json)));
    format!("{{{}}}", values.collect::<Vec<_>>().join(", "))
}

/// A block below the keys that lead to it, the first of which is indented so far. The first line is not.
pub fn block_below(path: &[&str], changes: &Resources, indent: usize, newline: &str) -> String {
    let mut text = String::new();
    for (depth, key) in path.iter().enumerate() {
        let gap = if depth == 0 { String::new() } else { format!("{newline}{}", " ".repeat(indent + depth * STEP)) };
        let _ = write!(text, "{gap}{key}:");
    }
    let indent = indent + path.len() * STEP;
    for (part, keys) in PARTS {
        let values = keys.into_iter().filter_map(|key| changes.get(key).map(|value| (key, value)));
        let values = values.collect::<Vec<_>>();
        if !values.is_empty() {
            let inner = block_part(part, &values, indent + STEP, newline);
            let _ = write!(text, "{newline}{}{inner}", " ".repeat(indent));
        }
    }
    text
}

/// `requests:` with its values below it. The first line is not indented: whoever puts it somewhere does that.
fn block_part(part: &str, values: &[(Key, u64)], indent: usize, newline: &str) -> String {
    let indent = " ".repeat(indent);
    let lines = values.iter().map(|&(key, value)| format!("{newline}{indent}{}: {}", name(key), key.exact(value)));
    format!("{part}:{}", lines.collect::<String>())
}
