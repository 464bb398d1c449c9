//! Edits a node that YAML aliases refer to. The edit reaches each of them, so only a render shows what it changes.

use super::{Content, Segment, Shape, document_at, edits_in};
use crate::manifest::edit::apply;
use crate::manifest::tree::{Node, Value, parse};

/// Like [`super::set`], but follows the aliases on the path. `None` if that is no edit either.
pub(crate) fn set_at_anchor(text: &str, path: &[Segment], content: Content<'_>) -> Option<String> {
    let (document @ Segment::Document(index), path) = path.split_first()? else { return None };
    let mut parsed = parse(text).ok()?;
    let root = &document_at(text, &parsed, *index)?.root;

    let mut path = path.to_vec();
    let mut content = content;
    if let Content::Values(Shape::Container, values) = content {
        path.push(Segment::Key("resources".to_owned()));
        content = Content::Values(Shape::Resources, values);
    }
    let path = [vec![document.clone()], without_aliases(root, &path)?].concat();

    for document in &mut parsed {
        document.aliased_anchors.clear();
    }
    Some(apply(text, edits_in(text, &parsed, &path, content).ok()?))
}

/// The path at which the same node is spelled out. Its last keys need not exist.
fn without_aliases(root: &Node, path: &[Segment]) -> Option<Vec<Segment>> {
    let mut direct = Vec::new();
    let mut node = Some(root);
    for segment in path {
        direct.push(segment.clone());
        node = node.and_then(|node| child(node, segment));
        if let Some(Value::Alias { anchor }) = node.map(|node| &node.value) {
            direct = path_to_anchor(root, *anchor)?;
            node = direct.iter().try_fold(root, child);
        }
    }
    Some(direct)
}

fn child<'a>(node: &'a Node, segment: &Segment) -> Option<&'a Node> {
    match segment {
        Segment::Key(key) => node.get(key),
        Segment::Index(index) => node.items().get(*index),
        Segment::Document(_) => None,
    }
}

fn path_to_anchor(node: &Node, anchor: usize) -> Option<Vec<Segment>> {
    if node.anchor == anchor {
        return Some(Vec::new());
    }
    let entries = node.entries().iter().map(|entry| (Segment::Key(entry.name().to_owned()), &entry.value));
    let items = node.items().iter().enumerate().map(|(index, item)| (Segment::Index(index), item));
    entries.chain(items).find_map(|(segment, child)| Some([vec![segment], path_to_anchor(child, anchor)?].concat()))
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::testing::parse_resources;
    use crate::manifest::path::segments;

    #[rstest]
    #[case::alias("sizes:\n  large: &large\n    requests:\n      cpu: 900m\napi:\n  resources: *large\n")]
    #[case::alias_of_a_parent("base: &base {resources: {requests: {cpu: 900m}}}\napi: *base\n")]
    #[case::own_anchor("api: {resources: &own {requests: {cpu: 900m}}}\nother: *own\n")]
    fn the_amount_is_written_at_the_anchor(#[case] text: &str) {
        let path = [vec![Segment::Document(0)], segments("api.resources")].concat();
        let values = parse_resources("requests.cpu=50m");
        let edited = set_at_anchor(text, &path, Content::Values(Shape::Resources, &values));
        assert_eq!(edited, Some(text.replace("900m", "50m")));
    }
}
