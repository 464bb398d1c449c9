//! The syntax tree of a Go template. Parsing never fails: what it does not understand becomes [`Expression::Unknown`].

use std::iter::Peekable;
use std::ops::Range;

use serde_json::Value;

/// Bounds the recursion in blocks and parentheses.
const MAX_DEPTH: usize = 64;

#[derive(Debug)]
pub(super) enum Node {
    /// Literal text, as its range in the source.
    Text(Range<usize>),
    Output(Range<usize>, Expression),
    Assignment(String, Expression),
    Block(Block),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum BlockKind {
    If,
    With,
    Range,
    Define,
}

#[derive(Debug)]
pub(super) struct Block {
    pub kind: BlockKind,
    /// The variables that the block declares.
    pub variables: Vec<String>,
    pub subject: Expression,
    pub body: Vec<Node>,
    pub otherwise: Vec<Node>,
    /// The offset after its `end` action.
    pub end: usize,
}

#[derive(Debug)]
pub(super) enum Expression {
    Literal(Value),
    /// `.`, `$` or `$name`.
    Variable(String),
    Fields(Box<Self>, Vec<String>),
    /// A piped value is the last argument.
    Call(String, Vec<Self>),
    Unknown,
}

enum Item<'a> {
    Text(Range<usize>),
    Action(Range<usize>, Vec<&'a str>),
}

/// Parses `source[range]`. Offsets in the tree are those of `source`.
pub(super) fn parse(source: &str, range: Range<usize>) -> Vec<Node> {
    let mut items = items(&source[..range.end], range.start).into_iter();
    let mut nodes = Vec::new();
    // An `else` or `end` without a block is skipped.
    while items.len() > 0 {
        nodes.extend(parse_nodes(&mut items, 0).0);
    }
    nodes
}

fn items(source: &str, mut at: usize) -> Vec<Item<'_>> {
    let mut items = Vec::new();
    while let Some(start) = source[at..].find("{{").map(|offset| at + offset) {
        let inner = &source[start + 2..];
        let trims_left = inner.strip_prefix('-').is_some_and(|rest| rest.starts_with(char::is_whitespace));
        let (mut words, length) = words(&inner[usize::from(trims_left)..]);
        let end = start + 2 + usize::from(trims_left) + length;
        items.push(Item::Text(at..if trims_left { at + source[at..start].trim_end().len() } else { start }));
        let trims_right = words.pop_if(|word| *word == "-").is_some();
        items.push(Item::Action(start..end, words));
        at = if trims_right { source.len() - source[end..].trim_start().len() } else { end };
    }
    items.push(Item::Text(at..source.len()));
    items
}

/// The words of an action without its comments, and its length up to and including `}}`.
fn words(text: &str) -> (Vec<&str>, usize) {
    let (mut words, mut rest) = (Vec::new(), text.trim_start());
    while !rest.is_empty() && !rest.starts_with("}}") {
        let mut is_escaped = false;
        let closes_string = |next: char| {
            let closes = next == '"' && !is_escaped;
            is_escaped = next == '\\' && !is_escaped;
            closes
        };
        let length = match rest.as_bytes() {
            [b'/', b'*', ..] => rest.find("*/").map(|at| at + 2),
            [b'"', ..] => rest[1..].find(closes_string).map(|at| at + 2),
            [b'`', ..] => rest[1..].find('`').map(|at| at + 2),
            // Fields may follow a parenthesis, as in `(index .Values "a").b`.
            [b')', b'.', ..] => rest[1..].find(is_separator).map(|at| at + 1),
            [b'(' | b')' | b'|' | b',' | b'}', ..] => Some(1),
            _ => rest.find(is_separator),
        };
        let (word, after) = rest.split_at(length.unwrap_or(rest.len()));
        words.extend(Some(word).filter(|word| !word.starts_with("/*")));
        rest = after.trim_start();
    }
    (words, (text.len() - rest.len() + 2).min(text.len()))
}

fn is_separator(next: char) -> bool {
    next.is_whitespace() || "()|,}".contains(next)
}

/// The nodes up to the next `else` or `end` of this block, and that action.
fn parse_nodes<'a>(items: &mut std::vec::IntoIter<Item<'a>>, depth: usize) -> (Vec<Node>, Option<Item<'a>>) {
    let mut nodes = Vec::new();
    while let Some(item) = items.next() {
        match item {
            Item::Text(range) => nodes.push(Node::Text(range)),
            Item::Action(range, words) => match words[..] {
                [] => {}
                ["else" | "end", ..] => return (nodes, Some(Item::Action(range, words))),
                ["if" | "with" | "range" | "define" | "block", ..] if depth < MAX_DEPTH => {
                    nodes.push(Node::Block(parse_block(&words, items, depth + 1)));
                }
                [name, ":=" | "=", ..] => nodes.push(Node::Assignment(name.to_owned(), expression(&words[2..]))),
                _ => nodes.push(Node::Output(range, expression(&words))),
            },
        }
    }
    (nodes, None)
}

fn parse_block(words: &[&str], items: &mut std::vec::IntoIter<Item<'_>>, depth: usize) -> Block {
    let kind = match words[0] {
        "if" => BlockKind::If,
        "with" => BlockKind::With,
        "range" => BlockKind::Range,
        _ => BlockKind::Define,
    };
    let subject_start = words.iter().position(|word| *word == ":=").map_or(1, |at| at + 1);
    let variables = words[..subject_start].iter().filter(|word| word.starts_with('$')).map(|word| (*word).to_owned());
    let end_of = |item: Option<Item<'_>>| if let Some(Item::Action(range, _)) = item { range.end } else { 0 };
    let (body, last) = parse_nodes(items, depth);
    let (otherwise, end) = match &last {
        // `else if` shares the `end` of this block.
        Some(Item::Action(_, words)) if words[0] == "else" && words.len() > 1 && depth < MAX_DEPTH => {
            let block = parse_block(&words[1..], items, depth + 1);
            let end = block.end;
            (vec![Node::Block(block)], end)
        }
        Some(Item::Action(_, words)) if words[0] == "else" => {
            let (nodes, last) = parse_nodes(items, depth);
            (nodes, end_of(last))
        }
        _ => (Vec::new(), end_of(last)),
    };
    Block { kind, variables: variables.collect(), subject: expression(&words[subject_start..]), body, otherwise, end }
}

fn expression(words: &[&str]) -> Expression {
    pipeline(&mut words.iter().copied().peekable(), 0)
}

/// Parses up to the end of the action, or up to a closing parenthesis.
fn pipeline<'a>(words: &mut Peekable<impl Iterator<Item = &'a str>>, depth: usize) -> Expression {
    let mut piped = None;
    loop {
        let mut operands = Vec::new();
        while let Some(word) = words.next_if(|word| *word != "|" && !word.starts_with(')')) {
            operands.push(if word == "(" && depth < MAX_DEPTH {
                let inner = pipeline(words, depth + 1);
                with_fields(inner, words.next().unwrap_or_default().trim_start_matches(')'))
            } else {
                operand(word)
            });
        }
        let mut operands = operands.into_iter().chain(piped.take());
        let command = match (operands.next(), operands.collect::<Vec<_>>()) {
            (Some(Expression::Call(name, none)), arguments) if none.is_empty() => Expression::Call(name, arguments),
            (Some(single), rest) if rest.is_empty() => single,
            _ => Expression::Unknown,
        };
        if words.next_if_eq(&"|").is_none() {
            return command;
        }
        piped = Some(command);
    }
}

fn operand(word: &str) -> Expression {
    if let Some(raw) = word.strip_prefix('`') {
        return Expression::Literal(raw.trim_end_matches('`').into());
    }
    if word.starts_with(['.', '$']) {
        let (name, fields) = word.split_once('.').unwrap_or((word, ""));
        return with_fields(Expression::Variable(if name.is_empty() { "." } else { name }.to_owned()), fields);
    }
    word.parse().map_or_else(|_| Expression::Call(word.to_owned(), Vec::new()), Expression::Literal)
}

fn with_fields(base: Expression, fields: &str) -> Expression {
    Expression::Fields(Box::new(base), fields.split('.').filter(|name| !name.is_empty()).map(str::to_owned).collect())
}
