//! A parser for the `PromQL` subset that the sandbox supports: selectors, calls, aggregations with `by`,
//! and a few operators.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use regex::Regex;

use super::{Labels, millis};

/// The lookback delta of an instant selector.
const LOOKBACK: Duration = Duration::from_mins(5);

#[derive(Clone, Debug)]
pub(crate) enum Expression {
    /// `time()`, which is supported only as the whole query.
    Time,
    Number(f64),
    Text(String),
    Select(Selector),
    Call {
        function: String,
        arguments: Vec<Self>,
    },
    Aggregate {
        operator: String,
        by: Vec<String>,
        arguments: Vec<Self>,
    },
    Binary {
        operator: &'static str,
        /// The labels of `on (...)`.
        on: Option<Vec<String>>,
        left: Box<Self>,
        right: Box<Self>,
    },
}

/// Binary operators, lowest precedence first.
const OPERATORS: [&[&str]; 5] = [&["or"], &["and", "unless"], &[">=", ">"], &["-"], &["*", "/"]];

/// These bound the recursion of the parser and of the evaluation.
const MAX_DEPTH: usize = 24;
const MAX_OPERANDS: usize = 32;

/// `name{matchers}[range] offset duration`.
#[derive(Clone, Debug)]
pub(crate) struct Selector {
    pub matchers: Vec<Matcher>,
    pub range: Option<Duration>,
    pub offset: Duration,
}

#[derive(Clone, Debug)]
pub(crate) struct Matcher {
    pub label: String,
    pub operator: MatchOperator,
    pub value: String,
}

#[derive(Clone, Debug)]
pub(crate) enum MatchOperator {
    Equal,
    NotEqual,
    Matches(Arc<Regex>),
    MatchesNot(Arc<Regex>),
}

/// Prometheus anchors every regular expression. A run repeats a few of them, and compiling costs more than a query.
fn anchored_regex(pattern: &str) -> Option<Arc<Regex>> {
    const MAX_CACHED: usize = 256;
    thread_local!(static CACHE: RefCell<BTreeMap<String, Option<Arc<Regex>>>> = RefCell::default());
    CACHE.with_borrow_mut(|cache| {
        if cache.len() == MAX_CACHED {
            cache.clear();
        }
        let compile = || Regex::new(&format!("^(?s:{pattern})$")).ok().map(Arc::new);
        cache.entry(pattern.to_owned()).or_insert_with(compile).clone()
    })
}

impl Selector {
    /// The range in milliseconds, or the lookback delta for an instant selector.
    pub(crate) fn window(&self) -> i64 {
        millis(self.range.unwrap_or(LOOKBACK))
    }

    /// An absent label matches as the empty string.
    pub(crate) fn matches(&self, labels: &Labels) -> bool {
        self.matchers.iter().all(|matcher| matcher.matches(labels.get(&matcher.label).map_or("", String::as_str)))
    }
}

impl Matcher {
    pub(crate) fn matches(&self, value: &str) -> bool {
        match &self.operator {
            MatchOperator::Equal => value == self.value,
            MatchOperator::NotEqual => value != self.value,
            MatchOperator::Matches(regex) => regex.is_match(value),
            MatchOperator::MatchesNot(regex) => !regex.is_match(value),
        }
    }
}

/// Parses an expression. Errors use Prometheus's format.
pub(crate) fn parse(text: &str) -> Result<Expression, String> {
    let text = text.trim();
    if text.is_empty() {
        return Err("no expression found in input".to_owned());
    }
    if text == "time()" {
        return Ok(Expression::Time);
    }
    if let Ok(number) = text.parse() {
        return Ok(Expression::Number(number));
    }
    let mut parser = Parser { text, position: 0, depth: 0 };
    let expression = parser.expression().ok_or_else(|| parser.error())?;
    if parser.position < text.len() {
        return Err(parser.error());
    }
    Ok(expression)
}

struct Parser<'a> {
    text: &'a str,
    position: usize,
    depth: usize,
}

impl<'a> Parser<'a> {
    fn error(&self) -> String {
        let next = self.text[self.position..].chars().next();
        let unexpected = next.map_or_else(|| "end of input".to_owned(), |c| format!("character {c:?}"));
        format!("1:{}: parse error: unexpected {unexpected}", self.position + 1)
    }

    fn take(&mut self, token: &str) -> Option<()> {
        self.text[self.position..].starts_with(token).then(|| self.position += token.len())
    }

    /// Consumes the ASCII characters that `is_part` accepts.
    fn take_while(&mut self, is_part: impl Fn(&u8) -> bool) -> &'a str {
        let rest = &self.text[self.position..];
        let length = rest.bytes().take_while(is_part).count();
        self.position += length;
        &rest[..length]
    }

    fn skip_spaces(&mut self) {
        self.take_while(u8::is_ascii_whitespace);
    }

    fn name(&mut self) -> &'a str {
        self.take_while(|byte| byte.is_ascii_alphanumeric() || b"_:".contains(byte))
    }

    fn expression(&mut self) -> Option<Expression> {
        self.depth += 1;
        let expression = if self.depth > MAX_DEPTH { None } else { self.binary(0) };
        self.depth -= 1;
        expression
    }

    /// Terms joined by the operators in `OPERATORS[precedence..]`.
    fn binary(&mut self, precedence: usize) -> Option<Expression> {
        let Some(operators) = OPERATORS.get(precedence) else { return self.term() };
        let mut left = self.binary(precedence + 1)?;
        for _ in 0..MAX_OPERANDS {
            self.skip_spaces();
            let Some(operator) = operators.iter().copied().find(|operator| self.take(operator).is_some()) else {
                return Some(left);
            };
            let on = if self.take(" on (").is_some() { Some(self.label_names()?) } else { None };
            let right = Box::new(self.binary(precedence + 1)?);
            left = Expression::Binary { operator, on, left: Box::new(left), right };
        }
        None
    }

    fn label_names(&mut self) -> Option<Vec<String>> {
        self.list(Self::label_name)
    }

    fn label_name(&mut self) -> Option<String> {
        if self.text[self.position..].starts_with('"') { self.quoted() } else { Some(self.name().to_owned()) }
    }

    fn term(&mut self) -> Option<Expression> {
        self.skip_spaces();
        let number = self.take_while(|byte| byte.is_ascii_digit() || *byte == b'.');
        if !number.is_empty() {
            return number.parse().ok().map(Expression::Number);
        }
        if self.text[self.position..].starts_with('"') {
            return self.quoted().map(Expression::Text);
        }
        if self.take("(").is_some() {
            let inner = self.expression()?;
            return self.take(")").map(|()| inner);
        }
        let name = self.name();
        if self.take(" by (").is_some() {
            let by = self.label_names()?;
            self.take(" (")?;
            let arguments = self.list(Self::expression)?;
            return Some(Expression::Aggregate { operator: name.to_owned(), by, arguments });
        }
        if self.take("(").is_some() {
            let arguments = self.list(Self::expression)?;
            return Some(Expression::Call { function: name.to_owned(), arguments });
        }
        self.selector(name).map(Expression::Select)
    }

    /// Comma-separated items up to the closing parenthesis.
    fn list<T>(&mut self, item: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.take(",").is_some() {
            self.skip_spaces();
            items.push(item(self)?);
        }
        self.take(")").map(|()| items)
    }

    fn selector(&mut self, name: &str) -> Option<Selector> {
        let mut matchers = Vec::new();
        if !name.is_empty() {
            let label = "__name__".to_owned();
            matchers.push(Matcher { label, operator: MatchOperator::Equal, value: name.to_owned() });
        }
        if self.take("{").is_some() {
            self.matchers(&mut matchers)?;
        }
        if matchers.is_empty() {
            return None;
        }
        let range = if self.take("[").is_some() { Some(self.duration("]")?) } else { None };
        let offset = if self.take(" offset ").is_some() { self.duration("")? } else { Duration::ZERO };
        Some(Selector { matchers, range, offset })
    }

    fn matchers(&mut self, matchers: &mut Vec<Matcher>) -> Option<()> {
        loop {
            self.skip_spaces();
            if self.take("}").is_some() {
                return Some(());
            }
            let label = self.label_name()?;
            self.skip_spaces();
            let token = ["=~", "!~", "!=", "="].into_iter().find(|token| self.take(token).is_some())?;
            self.skip_spaces();
            let value = self.quoted()?;
            let operator = match token {
                "=~" => MatchOperator::Matches(anchored_regex(&value)?),
                "!~" => MatchOperator::MatchesNot(anchored_regex(&value)?),
                "!=" => MatchOperator::NotEqual,
                _ => MatchOperator::Equal,
            };
            matchers.push(Matcher { label, operator, value });
            self.skip_spaces();
            if self.take(",").is_none() && !self.text[self.position..].starts_with('}') {
                return None;
            }
        }
    }

    fn quoted(&mut self) -> Option<String> {
        self.take("\"")?;
        let mut out = String::new();
        let mut chars = self.text[self.position..].char_indices();
        while let Some((offset, c)) = chars.next() {
            match c {
                '"' => {
                    self.position += offset + 1;
                    return Some(out);
                }
                '\\' => out.push(match chars.next()?.1 {
                    'n' => '\n',
                    other => other,
                }),
                other => out.push(other),
            }
        }
        None
    }

    fn duration(&mut self, terminator: &str) -> Option<Duration> {
        let digits = self.text[self.position..].bytes().take_while(u8::is_ascii_digit).count();
        let number: u64 = self.text[self.position..self.position + digits].parse().ok()?;
        self.position += digits;
        let units = [("ms", 1), ("s", 1000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];
        let unit = units.into_iter().find_map(|(suffix, ms)| self.take(suffix).map(|()| ms))?;
        self.take(terminator)?;
        number.checked_mul(unit).map(Duration::from_millis)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(pattern: &str, text: &str) -> bool {
        let Ok(Expression::Select(selector)) = parse(&format!("{{pod=~{pattern:?}}}")) else { panic!("{pattern}") };
        selector.matchers[0].matches(text)
    }

    #[test]
    fn regex_matchers_match_the_whole_pod_name() {
        let deployment = "web-[a-z0-9]{1,10}-[a-z0-9]{5}";
        assert!(matches(deployment, "web-7d9f8c6b5-x2x4z"));
        assert!(!matches(deployment, "web-api-7d9f8c6b5-x2x4z"));
        assert!(!matches(deployment, "web-7d9f8c6b5-x2x4"));
        assert!(matches("db[.]v1-[0-9]+", "db.v1-12"));
        assert!(!matches("db[.]v1-[0-9]+", "dbxv1-12"));
        assert!(matches("a|bc", "bc"));
        assert!(matches("(web|db)-[^-]+", "db-1"));
        assert!(matches("web.*", "web"));
    }

    #[test]
    fn selectors_are_parsed() {
        let Ok(Expression::Select(selector)) = parse(r#"{__name__=~"a|b",namespace="shop",container!=""}[300s]"#)
        else {
            panic!("expected a selector");
        };
        assert_eq!((selector.matchers.len(), selector.range), (3, Some(Duration::from_mins(5))));
        assert!(matches!(parse("time()"), Ok(Expression::Time)));
        assert_eq!(parse("").unwrap_err(), "no expression found in input");
        assert_eq!(parse("x + y").unwrap_err(), "1:3: parse error: unexpected character '+'");
        assert!(parse("up{").is_err());
    }
}
