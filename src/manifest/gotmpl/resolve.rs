//! The text of a Helmfile template in one environment, as far as it follows from references to known values.
//!
//! No template function is run. Lookups, comparisons and the formatting of a reference are read for what they mean; the
//! result of anything else, such as `env`, `exec` or `readFile`, is unknown and becomes [`PLACEHOLDER`].

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::Range;

use serde_json::Value;

use super::PLACEHOLDER;
use super::syntax::{Block, BlockKind, Expression, Node, parse};
use crate::manifest::edit::{Edit, apply};
use crate::manifest::export::yaml;
use crate::manifest::path::{self, Content, Segment};
use crate::source::diagnostic::InputError;

/// The most nodes that are visited, and the longest text, for one template. Nested loops can be exponential.
const MAX_STEPS: usize = 1 << 20;
const MAX_BYTES: usize = 16 << 20;

/// What a template can refer to.
#[derive(Clone, Copy)]
pub(crate) struct Scope<'a> {
    /// `Environment`, `Values` and, for a release's templates, `Release`.
    pub root: &'a Value,
    /// A key that `Values` lacks is known to be unset.
    pub has_all_values: bool,
    /// Keep the text of a block whose condition is unknown. Otherwise it is omitted.
    pub keeps_unknown_blocks: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Resolved {
    pub text: String,
    /// Some action has an unknown result.
    pub has_unknowns: bool,
    /// Such an action stands for whole lines, and so may set any key.
    pub has_unknown_lines: bool,
    /// The literal text that was omitted because its condition is unknown.
    pub omitted: String,
    /// The paths in `Values` that the template refers to.
    pub references: BTreeSet<Vec<Segment>>,
    /// Those whose effect on the text is unknown.
    pub opaque_references: BTreeSet<Vec<Segment>>,
    /// Each piece of literal text: its offset in `text`, and its range in the source.
    literals: Vec<(usize, Range<usize>)>,
}

impl Resolved {
    /// Like [`path::set`], for a path in the resolved text. Fails unless the edit lies in literal text of `source`.
    pub(crate) fn set(&self, source: &str, path: &[Segment], content: Content<'_>) -> Result<String, InputError> {
        let in_source = |edit: Edit| {
            let contains = |(start, range): &&(usize, Range<usize>)| {
                *start <= edit.bytes.start && edit.bytes.end <= start + range.len()
            };
            let (start, range) = self.literals.iter().find(contains)?;
            let at = range.start + edit.bytes.start - start;
            let end = at + edit.bytes.len();

            // New lines must not land inside the one-line conditional of another key.
            let has_later_action = source[end..].lines().next().is_some_and(|rest| rest.contains("{{"));
            let splits_line = has_later_action && edit.text.starts_with(['\r', '\n']);
            (!splits_line).then_some(Edit { bytes: at..end, text: edit.text })
        };
        // The position of an error is that in the resolved text, so it is dropped.
        let edits = path::edits(&self.text, path, content).map_err(|error| InputError { span: None, ..error })?;
        let edits = edits.into_iter().map(in_source).collect::<Option<Vec<_>>>();
        let text = format!("{} is set by a template action", path::dotted(path));
        edits.map(|edits| apply(source, edits)).ok_or(InputError { span: None, text })
    }
}

/// Resolves `source[range]`.
pub(crate) fn resolve(source: &str, range: Range<usize>, scope: Scope<'_>) -> Resolved {
    let root = Some(Known { value: Cow::Borrowed(scope.root), path: Some(Vec::new()) });
    let variables = vec![("$".to_owned(), root.clone()), (".".to_owned(), root)];
    let mut resolver = Resolver { source, scope, variables, is_muted: false, steps: 0, out: Resolved::default() };
    resolver.nodes(&parse(source, range));
    resolver.out
}

#[derive(Clone)]
struct Known<'a> {
    value: Cow<'a, Value>,
    /// Where in the scope the value comes from.
    path: Option<Vec<Segment>>,
}

impl Known<'_> {
    fn of(value: impl Into<Value>) -> Self {
        Self { value: Cow::Owned(value.into()), path: None }
    }

    fn text(&self) -> String {
        self.value.as_str().map_or_else(|| self.value.to_string(), str::to_owned)
    }

    fn is_true(&self) -> bool {
        match &*self.value {
            Value::Null => false,
            Value::Bool(value) => *value,
            Value::Number(number) => number.as_i64() != Some(0),
            Value::String(text) => !text.is_empty(),
            Value::Array(items) => !items.is_empty(),
            Value::Object(fields) => !fields.is_empty(),
        }
    }

    fn child(&self, segment: Segment) -> Option<Self> {
        let mut path = self.path.clone();
        let value = match &self.value {
            Cow::Borrowed(value) => Cow::Borrowed(child_of(value, &segment)?),
            Cow::Owned(value) => Cow::Owned(child_of(value, &segment)?.clone()),
        };
        if let Some(path) = &mut path {
            path.push(segment);
        }
        Some(Self { value, path })
    }

    /// The path below `Values`. The whole scope counts as all of them.
    fn values_path(&self) -> Option<Vec<Segment>> {
        match self.path.as_deref()? {
            [] => Some(Vec::new()),
            [Segment::Key(first), rest @ ..] if first == "Values" => Some(rest.to_vec()),
            _ => None,
        }
    }
}

fn child_of<'a>(value: &'a Value, segment: &Segment) -> Option<&'a Value> {
    match segment {
        Segment::Key(key) => value.get(key),
        Segment::Index(index) => value.get(index),
        Segment::Document(_) => None,
    }
}

struct Resolver<'a> {
    source: &'a str,
    scope: Scope<'a>,
    /// Innermost last. `None` is an unknown value.
    variables: Vec<(String, Option<Known<'a>>)>,
    /// In an omitted block, which is visited only for its references.
    is_muted: bool,
    steps: usize,
    out: Resolved,
}

impl<'a> Resolver<'a> {
    fn nodes(&mut self, nodes: &[Node]) {
        for node in nodes {
            self.steps += 1;
            if self.steps > MAX_STEPS || self.out.text.len() > MAX_BYTES {
                self.out.has_unknowns = true;
                self.out.has_unknown_lines = true;
                return;
            }
            match node {
                Node::Text(range) if self.is_muted => self.out.omitted.push_str(&self.source[range.clone()]),
                Node::Text(range) => {
                    self.out.literals.push((self.out.text.len(), range.clone()));
                    self.out.text.push_str(&self.source[range.clone()]);
                }
                Node::Output(range, expression) => self.output(range, expression),
                Node::Assignment(name, expression) => {
                    let value = self.value(expression).filter(|_| !self.is_muted);
                    self.variables.push((name.clone(), value));
                }
                Node::Block(block) => self.block(block),
            }
        }
    }

    fn output(&mut self, range: &Range<usize>, expression: &Expression) {
        let (value, action) = (self.value(expression), &self.source[range.clone()]);
        let starts_line = self.source[..range.start].rsplit('\n').next().is_some_and(|line| line.trim().is_empty());
        let ends_line = self.source[range.end..].split('\n').next().is_some_and(|line| line.trim().is_empty());
        self.out.has_unknown_lines |= starts_line && (value.is_none() || self.is_muted);
        match value {
            _ if self.is_muted => {}
            Some(value) => self.out.text.push_str(&value.text()),
            // Helmfile resolves this later, for each release.
            None if self.scope.root["Release"].is_null() && action.contains(".Release.") => {
                self.out.text.push_str(action);
            }
            None if starts_line && ends_line => self.omit(range.end),
            None => {
                self.out.has_unknowns = true;
                self.out.text.push_str(PLACEHOLDER);
            }
        }
    }

    /// Omits unknown lines that end at `end`. If they are all that a key holds, its value is unknown, and not `null`.
    fn omit(&mut self, end: usize) {
        self.out.has_unknowns = true;
        let indent = |line: &str| line.len() - line.trim_start_matches([' ', '-']).len();
        let Some(key) = self.out.text.trim_end().rsplit('\n').next().filter(|line| line.ends_with(':')) else { return };
        let is_content = |line: &&str| !line.trim().is_empty() && !line.trim_start().starts_with(['#', '{']);
        let next = self.source[end..].lines().find(is_content);
        if !self.is_muted && next.is_none_or(|next| indent(next) <= indent(key) || next.starts_with("---")) {
            let line = ["\n", &" ".repeat(indent(key) + 2), PLACEHOLDER, "\n"].concat();
            self.out.text.push_str(&line);
        }
    }

    fn block(&mut self, block: &Block) {
        if block.kind == BlockKind::Define {
            return;
        }
        let Some(subject) = self.value(&block.subject) else {
            let was_muted = self.is_muted;
            self.is_muted |= !self.scope.keeps_unknown_blocks;
            self.body(block, None, None);
            self.nodes(&block.otherwise);
            self.is_muted = was_muted;
            self.out.has_unknowns = true;
            if !self.scope.keeps_unknown_blocks {
                self.omit(block.end);
            }
            return;
        };
        if !subject.is_true() {
            return self.nodes(&block.otherwise);
        }
        let keys: Vec<_> = match (&*subject.value, block.kind) {
            (Value::Object(fields), BlockKind::Range) => {
                fields.keys().map(|key| (Known::of(key.as_str()), Segment::Key(key.clone()))).collect()
            }
            (Value::Array(items), BlockKind::Range) => {
                (0..items.len()).map(|index| (Known::of(index), Segment::Index(index))).collect()
            }
            _ => return self.body(block, None, Some(subject)),
        };
        for (key, segment) in keys {
            self.body(block, Some(key), subject.child(segment));
        }
    }

    fn body(&mut self, block: &Block, key: Option<Known<'a>>, value: Option<Known<'a>>) {
        let start = self.variables.len();
        let dot = (block.kind != BlockKind::If).then(|| (".".to_owned(), value.clone()));
        self.variables.extend(block.variables.iter().rev().cloned().zip([value, key]).chain(dot));
        let declared = start..self.variables.len();
        self.nodes(&block.body);
        // Assignments in the body stay, because they may be to an outer variable.
        self.variables.drain(declared);
    }

    fn value(&mut self, expression: &Expression) -> Option<Known<'a>> {
        let value = match expression {
            Expression::Literal(value) => Some(Known::of(value.clone())),
            Expression::Variable(name) => {
                return self.variables.iter().rfind(|(known, _)| known == name).and_then(|(_, value)| value.clone());
            }
            Expression::Fields(base, fields) => {
                let fields = match fields.iter().map(String::as_str).collect::<Vec<_>>()[..] {
                    ["Environment", "Values", ref rest @ ..] | ["StateValues", ref rest @ ..] => {
                        [&["Values"], rest].concat()
                    }
                    ref fields => fields.to_vec(),
                };
                fields.into_iter().try_fold(self.value(base)?, |value, key| value.child(Segment::Key(key.to_owned())))
            }
            Expression::Call(name, arguments) => {
                let arguments = arguments.iter().map(|argument| self.value(argument)).collect::<Vec<_>>();
                let result = self.interpret(name, &arguments);
                if result.is_none() {
                    self.out.opaque_references.extend(arguments.iter().flatten().filter_map(Known::values_path));
                }
                result
            }
            Expression::Unknown => None,
        }?;
        let references = if self.is_muted { &mut self.out.opaque_references } else { &mut self.out.references };
        references.extend(value.values_path());
        let is_unknown = value.path.is_some() && value.value.as_str() == Some(PLACEHOLDER);
        (!is_unknown).then_some(value)
    }

    /// The meaning of a lookup, a comparison or a formatted reference.
    fn interpret(&self, name: &str, arguments: &[Option<Known<'a>>]) -> Option<Known<'a>> {
        // One known operand can decide these.
        if let Some(deciding) = [("and", false), ("or", true)].iter().find(|(known, _)| *known == name) {
            let decides = |argument: &&Known<'a>| argument.is_true() == deciding.1;
            let decided = arguments.iter().flatten().find(decides).cloned();
            return decided.or_else(|| arguments.iter().cloned().collect::<Option<Vec<_>>>()?.pop());
        }
        let arguments = arguments.iter().cloned().collect::<Option<Vec<_>>>()?;
        let formatted = |value: &Known<'a>, text: String| Known { path: value.path.clone(), ..Known::of(text) };
        let lookup = |map: &Known<'a>, keys: &str, default: Known<'a>| {
            let found = keys.split('.').try_fold(map.clone(), |map, key| map.child(Segment::Key(key.to_owned())));
            found.or(self.scope.has_all_values.then_some(default))
        };
        Some(match (name, &arguments[..]) {
            ("eq", [left, rest @ ..]) => Known::of(rest.iter().any(|right| right.value == left.value)),
            ("ne", [left, right]) => Known::of(left.value != right.value),
            ("not", [value]) => Known::of(!value.is_true()),
            ("default", [default, value]) => if value.is_true() { value } else { default }.clone(),
            ("required", [_, value]) => value.clone(),
            ("get" | "getOrNil", [keys, map]) => lookup(map, keys.value.as_str()?, Known::of(Value::Null))?,
            ("get", [keys, default, map]) => lookup(map, keys.value.as_str()?, default.clone())?,
            ("hasKey", [map, key]) => Known::of(lookup(map, &key.text(), Known::of(false))?.path.is_some()),
            ("index", [map, keys @ ..]) => {
                keys.iter().try_fold(map.clone(), |map, key| map.child(Segment::Key(key.text())))?
            }
            ("quote", [value]) => formatted(value, Value::from(value.text()).to_string()),
            ("toJson", [value]) => formatted(value, value.value.to_string()),
            ("toYaml", [value]) => formatted(value, yaml(&value.value).trim_end().to_owned()),
            ("indent" | "nindent", [width, value]) => {
                let line_start = format!("\n{}", " ".repeat(u8::try_from(width.value.as_u64()?).ok()?.into()));
                let text = format!("\n{}", value.text()).replace('\n', &line_start);
                formatted(value, text[usize::from(name == "indent")..].to_owned())
            }
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rstest::rstest;
    use serde_json::json;

    use super::*;
    use crate::core::testing::containers;
    use crate::manifest::path::Shape;
    use crate::manifest::path::{json_documents, segments};

    fn in_prod(source: &str) -> Resolved {
        let root =
            json!({"Environment": {"Name": "prod"}, "Values": {"web": {"cpu": "1m", "on": true}, "zones": ["a", "b"]}});
        resolve(source, 0..source.len(), Scope { root: &root, has_all_values: true, keeps_unknown_blocks: false })
    }

    #[rstest]
    #[case::reference("a: x-{{ .Environment.Name }}", json!({"a": "x-prod"}), false)]
    #[case::other_names("a: {{ .StateValues.web.cpu }}{{ .Environment.Values.web.cpu }}", json!({"a": "1m1m"}), false)]
    #[case::branches("{{ if eq .Environment.Name \"test\" }}\na: 1\n{{ else if .Values.web.on }}\na: 2\n{{ else }}\na: 3\n{{ end }}", json!({"a": 2}), false)]
    #[case::block("a:\n  {{- toYaml .Values.web | nindent 2 }}\n", json!({"a": {"cpu": "1m", "on": true}}), false)]
    #[case::loop_("{{ range $i, $zone := .Values.zones -}}\n{{ $zone }}: {{ $i }}\n{{ end }}", json!({"a": 0, "b": 1}), false)]
    #[case::default("a: {{ .Values | get \"web.memory\" \"1Gi\" | quote }} {{/* }} */}}", json!({"a": "1Gi"}), false)]
    #[case::function("a: {{ exec \"id\" (list) }}", json!({"a": PLACEHOLDER}), true)]
    #[case::unknown_lines("a:\n{{ readFile \"a\" | indent 2 }}\nb: 1\n", json!({"a": PLACEHOLDER, "b": 1}), true)]
    #[case::unknown_condition("a: 1\n{{ if env \"A\" }}\na: 2\n{{ end }}\n", json!({"a": 1}), true)]
    fn references_are_resolved_and_functions_are_unknown(
        #[case] source: &str,
        #[case] want: Value,
        #[case] has_unknowns: bool,
    ) {
        let resolved = in_prod(source);
        assert_eq!((json_documents(&resolved.text), resolved.has_unknowns), (vec![want], has_unknowns));
    }

    #[test]
    fn only_literal_text_of_the_active_branch_is_edited() {
        let path = [vec![Segment::Document(0)], segments("resources")].concat();
        let values = containers(&[("app", "requests.cpu=250m")])["app"];
        let set = |source: &str| in_prod(source).set(source, &path, Content::Values(Shape::Resources, &values));
        let source = "resources:\n  requests:\n{{- if ne .Environment.Name \"prod\" }}\n    cpu: 5m\n{{- else }}\n    cpu: 9m\n{{- end }}\n";
        assert_eq!(set(source).unwrap(), source.replace("9m", "250m"));
        let error = set("resources:\n  requests:\n    cpu: {{ .Values.web.cpu }}\n").unwrap_err();
        assert_eq!(error.text, "resources is set by a template action");

        let last_line = "replicas: {{ if eq .Environment.Name \"prod\" }} 3 {{ else }} 1 {{ end }}\n";
        assert!(!set(last_line).is_ok_and(|edited| !edited.contains(last_line)));
    }

    proptest! {
        #[test]
        fn literal_pieces_of_any_text_map_to_their_source(
            words in prop::collection::vec(prop::sample::select(
                &["{{", "}}", "{{- ", " -}}", " if ", " else ", " end ", " range ", "(", ")", ").a", "|", "\"", "`", "/*", ".Values", " := ", "é:", "\n"][..]
            ), 0..24)
        ) {
            let source = words.concat();
            let resolved = in_prod(&source);
            for (start, range) in resolved.literals {
                prop_assert_eq!(&resolved.text[start..start + range.len()], &source[range]);
            }
        }
    }
}
