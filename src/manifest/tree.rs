//! A YAML tree with byte ranges, so that one node can be replaced without touching the rest.
//!
//! More lenient than the recommendation parser (`source/document.rs`), because manifests contain unrelated fields.
//! Merge keys, and aliases other than keys, are not resolved; a caller that meets one on the path that it edits must fail.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde_saphyr::granit_parser::{Event, Options, Parser, ScalarStyle, Span, StructureStyle};

use crate::core::base::quote::escape_unprintable;
use crate::source::diagnostic::{InputError, SourceSpan};
use crate::source::text::{Document as TextDocument, documents};

/// Deeper than any CRD schema; bounds the recursion.
const MAX_DEPTH: usize = 200;

/// A document and the anchors that its aliases refer to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Document {
    pub root: Node,
    pub aliased_anchors: BTreeSet<usize>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Node {
    /// The line and column, for error messages and indentation.
    pub span: SourceSpan,
    /// The byte range in the whole text. The end is not exact for a block collection; use [`Node::end`].
    pub bytes: Range<usize>,
    /// The parser's ID of the node's anchor; zero if it has none.
    pub anchor: usize,
    pub value: Value,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Value {
    Null,
    Scalar {
        text: String,
        style: Quotes,
    },
    List {
        items: Vec<Node>,
        flow: bool,
    },
    Map {
        entries: Vec<Entry>,
        flow: bool,
    },
    /// With the ID of its anchor.
    Alias {
        anchor: usize,
    },
}

/// The style of a scalar.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Quotes {
    None,
    Single,
    Double,
    /// `|` or `>`.
    Block,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Entry {
    /// YAML allows any node as a key, but only scalar keys can be looked up.
    pub key: Node,
    pub value: Node,
}

impl Entry {
    pub(crate) fn name(&self) -> &str {
        self.key.text().unwrap_or_default()
    }
}

impl Node {
    pub(crate) fn text(&self) -> Option<&str> {
        match &self.value {
            Value::Scalar { text, .. } => Some(text),
            Value::Null | Value::List { .. } | Value::Map { .. } | Value::Alias { .. } => None,
        }
    }

    /// The value of a field; `None` if it is missing or the node is not a map.
    pub(crate) fn get(&self, name: &str) -> Option<&Self> {
        self.entry(name).map(|entry| &entry.value)
    }

    pub(crate) fn entry(&self, name: &str) -> Option<&Entry> {
        self.entries().iter().find(|entry| entry.name() == name)
    }

    pub(crate) fn entries(&self) -> &[Entry] {
        match &self.value {
            Value::Map { entries, .. } => entries,
            Value::Null | Value::Scalar { .. } | Value::List { .. } | Value::Alias { .. } => &[],
        }
    }

    pub(crate) fn items(&self) -> &[Self] {
        match &self.value {
            Value::List { items, .. } => items,
            Value::Null | Value::Scalar { .. } | Value::Map { .. } | Value::Alias { .. } => &[],
        }
    }

    /// Whether the node is `null` or `{}`.
    pub(crate) fn is_empty(&self) -> bool {
        self.value == Value::Null || self.is_empty_map()
    }

    pub(crate) const fn is_flow_map(&self) -> bool {
        matches!(self.value, Value::Map { flow: true, .. })
    }

    pub(crate) fn is_empty_map(&self) -> bool {
        matches!(&self.value, Value::Map { entries, .. } if entries.is_empty())
    }

    /// The offset after the node's last character; `None` for an empty value, as in `key:`. A map that ends with such
    /// an entry ends after its colon.
    pub(crate) fn end(&self) -> Option<usize> {
        match &self.value {
            Value::Null if self.bytes.is_empty() => None,
            Value::Map { entries, flow: false } => {
                entries.last().and_then(|entry| entry.value.end().or_else(|| entry.key.end().map(|end| end + 1)))
            }
            Value::List { items, flow: false } => items.last().and_then(Self::end),
            Value::Null | Value::Scalar { .. } | Value::List { .. } | Value::Map { .. } | Value::Alias { .. } => {
                Some(self.bytes.end)
            }
        }
    }
}

/// The non-empty documents of a text.
pub(crate) fn parse(text: &str) -> Result<Vec<Document>, InputError> {
    let mut parsed = Vec::new();
    for document in documents(text) {
        let mut builder = Builder::default();
        let mut options = Options::default();
        // The parser buffers only a few comments in a row.
        options.set_emit_comments(false);
        for event in Parser::new_from_str_with_options(document.text, options) {
            let (event, span) = event.map_err(|error| {
                document.explain(InputError::at(
                    document.syntax_error_span(&error),
                    format!("not valid YAML: {}", escape_unprintable(&error.info())),
                ))
            })?;
            builder.on_event(event, span, &document)?;
        }
        parsed.extend(builder.root.map(|root| Document { root, aliased_anchors: builder.aliased_anchors }));
    }
    Ok(parsed)
}

#[derive(Default)]
struct Builder {
    root: Option<Node>,
    /// The stack of open collections.
    open: Vec<OpenCollection>,
    /// The scalars that have an anchor, by its ID.
    anchored_scalars: BTreeMap<usize, Value>,
    aliased_anchors: BTreeSet<usize>,
}

struct OpenCollection {
    node: Node,
    /// A key whose value has not been parsed yet.
    key: Option<Node>,
}

impl Builder {
    fn on_event(&mut self, event: Event<'_>, span: Span, document: &TextDocument<'_>) -> Result<(), InputError> {
        let bytes = span.byte_range().unwrap_or_default();
        let bytes = document.start + bytes.start..document.start + bytes.end;
        let (start, end) = (span.start, span.end);
        let width = if start.line() == end.line() { end.col().saturating_sub(start.col()).max(1) } else { 1 };
        let location = document.to_absolute(SourceSpan { line: start.line(), column: start.col() + 1, width });
        let node = |anchor, value| Node { span: location, bytes: bytes.clone(), anchor, value };
        match event {
            Event::Scalar { value: text, style, anchor_id: anchor, tag, .. } => {
                let plain = quotes(style) == Quotes::None && tag.is_none();
                let null = plain && matches!(&*text, "" | "~" | "null" | "Null" | "NULL");
                let scalar = || Value::Scalar { text: text.into_owned(), style: quotes(style) };
                let value = if null { Value::Null } else { scalar() };
                if anchor != 0 {
                    self.anchored_scalars.insert(anchor, value.clone());
                }
                self.add(node(anchor, value));
            }
            Event::SequenceStart { style, anchor_id: anchor, .. } => {
                let flow = style == StructureStyle::Flow;
                self.begin(node(anchor, Value::List { items: Vec::new(), flow }))?;
            }
            Event::MappingStart { style, anchor_id: anchor, .. } => {
                let flow = style == StructureStyle::Flow;
                self.begin(node(anchor, Value::Map { entries: Vec::new(), flow }))?;
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                if let Some(OpenCollection { mut node, .. }) = self.open.pop() {
                    node.bytes.end = bytes.end.max(node.bytes.start);
                    self.add(node);
                }
            }
            Event::Alias { anchor_id: anchor, .. } => {
                self.aliased_anchors.insert(anchor);
                let is_key = |open: &OpenCollection| matches!(open.node.value, Value::Map { .. }) && open.key.is_none();
                let key = self.anchored_scalars.get(&anchor).filter(|_| self.open.last().is_some_and(is_key));
                self.add(node(0, key.cloned().unwrap_or(Value::Alias { anchor })));
            }
            // Stream and document boundaries, and events of unused parser options.
            _ => {}
        }
        Ok(())
    }

    fn begin(&mut self, node: Node) -> Result<(), InputError> {
        if self.open.len() >= MAX_DEPTH {
            return Err(InputError::at(node.span, format!("nested more than {MAX_DEPTH} levels deep")));
        }
        self.open.push(OpenCollection { node, key: None });
        Ok(())
    }

    fn add(&mut self, node: Node) {
        let Some(open) = self.open.last_mut() else {
            self.root = Some(node);
            return;
        };
        match &mut open.node.value {
            Value::List { items, .. } => items.push(node),
            Value::Map { entries, .. } => match open.key.take() {
                Some(key) => entries.push(Entry { key, value: node }),
                None => open.key = Some(node),
            },
            Value::Null | Value::Scalar { .. } | Value::Alias { .. } => {}
        }
    }
}

fn quotes(style: ScalarStyle) -> Quotes {
    match style {
        ScalarStyle::Plain { .. } => Quotes::None,
        ScalarStyle::SingleQuoted { .. } => Quotes::Single,
        ScalarStyle::DoubleQuoted { .. } => Quotes::Double,
        // Literal and folded scalars.
        _ => Quotes::Block,
    }
}
