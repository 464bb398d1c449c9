//! Gives a block of resources that a YAML anchor shares a text of its own, so that an edit reaches no other user.

use serde_json::{Value as Json, json};

use super::append::flow;
use super::{Segment, document_at, json_documents, value_at};
use crate::manifest::edit::{Edit, Writer, apply, key_indent};
use crate::manifest::tree::{Entry, Node, Value, parse};

/// The block itself, its two sections, and their quantities may each be shared.
const MAX_STEPS: usize = 8;

/// An entry of a map, with its path.
struct Field<'a> {
    map: &'a Node,
    entry: &'a Entry,
    path: Vec<Segment>,
}

/// The text in which nothing at or below `path` is shared. Every document keeps its value. `None` if that fails.
pub(crate) fn with_own_block(text: &str, path: &[Segment]) -> Option<String> {
    let mut own = text.to_owned();
    for _ in 0..MAX_STEPS {
        let Some(edits) = next_edits(&own, path) else { break };
        own = apply(&own, edits);
    }
    (own != text && json_documents(&own) == json_documents(text)).then_some(own)
}

fn next_edits(text: &str, path: &[Segment]) -> Option<Vec<Edit>> {
    let Segment::Document(index) = path.first()? else { return None };
    let parsed = parse(text).ok()?;
    let writer = Writer { text, document: document_at(text, &parsed, *index)? };

    let mut fields = Vec::new();
    collect_fields(&writer.document.root, &path[..1], &mut fields);

    for field in &fields {
        let is_alias = matches!(field.entry.value.value, Value::Alias { .. });
        if is_alias && field.path.starts_with(path) {
            return Some(vec![spell_out(&writer, field, "", &value_at(text, &field.path))]);
        }
        if is_alias && path.starts_with(&field.path) {
            return Some(vec![merge_in(&writer, field, &path[field.path.len()])?]);
        }
        if field.path.starts_with(path) && writer.document.aliased_anchors.contains(&field.entry.value.anchor) {
            return hand_over_anchor(&writer, field, &fields);
        }
    }
    None
}

/// In the order of the text.
fn collect_fields<'a>(node: &'a Node, path: &[Segment], fields: &mut Vec<Field<'a>>) {
    for entry in node.entries() {
        let path = [path, &[Segment::Key(entry.name().to_owned())]].concat();
        fields.push(Field { map: node, entry, path: path.clone() });
        collect_fields(&entry.value, &path, fields);
    }
    for (index, item) in node.items().iter().enumerate() {
        collect_fields(item, &[path, &[Segment::Index(index)]].concat(), fields);
    }
}

/// Replaces an alias with a value. `anchor` is empty, or a space and an anchor.
fn spell_out(writer: &Writer<'_>, field: &Field<'_>, anchor: &str, value: &Json) -> Edit {
    let is_block = !field.map.is_flow_map() && value.as_object().is_some_and(|fields| !fields.is_empty());
    let text = if is_block {
        let layout = writer.layout();
        let indent = key_indent(field.map) + layout.map_indent;
        format!(":{anchor}{}{}", layout.line(indent), layout.block(value, indent))
    } else {
        format!(":{anchor} {}", flow(value, false))
    };
    Edit { bytes: field.entry.key.bytes.end..field.entry.value.bytes.end, text }
}

/// For the alias of a parent. Its other keys stay shared, through a merge key.
fn merge_in(writer: &Writer<'_>, field: &Field<'_>, next: &Segment) -> Option<Edit> {
    let Segment::Key(key) = next else { return None };
    let alias = writer.text.get(field.entry.value.bytes.clone()).filter(|_| !field.map.is_flow_map())?;
    let layout = writer.layout();
    let indent = key_indent(field.map) + layout.map_indent;

    let own = value_at(writer.text, &field.path).get(key).map(|value| layout.block(&json!({key: value}), indent));
    let own = own.map_or_default(|block| layout.line(indent) + &block);
    let text = format!(":{}<<: {alias}{own}", layout.line(indent));
    Some(Edit { bytes: field.entry.key.bytes.end..field.entry.value.bytes.end, text })
}

/// Moves the anchor of `owner` to its first alias, which then holds the values for the others.
fn hand_over_anchor(writer: &Writer<'_>, owner: &Field<'_>, fields: &[Field<'_>]) -> Option<Vec<Edit>> {
    let alias = Value::Alias { anchor: owner.entry.value.anchor };
    let heir = fields.iter().find(|field| field.entry.value.value == alias)?;
    let anchor = format!(" &{}", writer.text.get(heir.entry.value.bytes.clone())?.strip_prefix('*')?);

    let after_key = owner.entry.key.bytes.end;
    let start = after_key + writer.text[after_key..heir.entry.key.bytes.start.max(after_key)].find(&anchor)?;
    let removal = Edit { bytes: start..start + anchor.len(), text: String::new() };
    Some(vec![removal, spell_out(writer, heir, &anchor, &value_at(writer.text, &owner.path))])
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::manifest::path::segments;

    #[rstest]
    #[case::alias(
        "large: &large {requests: {cpu: 1}}\napi:\n  resources: *large\n",
        "large: &large {requests: {cpu: 1}}\napi:\n  resources:\n    requests:\n      cpu: 1\n"
    )]
    #[case::own_anchor(
        "api:\n  resources: &all\n    requests: {cpu: 1}\nweb: {resources: *all}\njob: {resources: *all}\n",
        "api:\n  resources:\n    requests: {cpu: 1}\nweb: {resources: &all {requests: {cpu: 1}}}\njob: {resources: *all}\n"
    )]
    #[case::limits_of_requests(
        "api: {resources: {requests: &same {cpu: 1}, limits: *same}}\n",
        "api: {resources: {requests: {cpu: 1}, limits: &same {cpu: 1}}}\n"
    )]
    #[case::alias_of_a_parent(
        "base: &base {tag: v1, resources: {cpu: 1}}\napi: *base\n",
        "base: &base {tag: v1, resources: {cpu: 1}}\napi:\n  <<: *base\n  resources:\n    cpu: 1\n"
    )]
    fn the_other_users_of_an_anchor_keep_their_values(#[case] text: &str, #[case] want: &str) {
        let path = [vec![Segment::Document(0)], segments("api.resources")].concat();
        assert_eq!(with_own_block(text, &path).as_deref(), Some(want));
    }
}
