//! A parser for the `PromQL` subset that the sandbox supports: `time()`, numbers, and instant and range selectors.

use std::time::Duration;

use regex::Regex;

#[derive(Clone, Debug)]
pub(crate) enum Expression {
    Time,
    Number(f64),
    Select(Selector),
}

/// `name{matchers}[range]`.
#[derive(Clone, Debug)]
pub(crate) struct Selector {
    pub matchers: Vec<Matcher>,
    pub range: Option<Duration>,
}

#[derive(Clone, Debug)]
pub(crate) struct Matcher {
    pub label: String,
    pub test: Test,
    pub value: String,
}

#[derive(Clone, Debug)]
pub(crate) enum Test {
    Equal,
    NotEqual,
    Matches(Regex),
    MatchesNot(Regex),
}

impl Matcher {
    /// An absent label matches as the empty string.
    pub(crate) fn matches(&self, value: &str) -> bool {
        match &self.test {
            Test::Equal => value == self.value,
            Test::NotEqual => value != self.value,
            Test::Matches(regex) => regex.is_match(value),
            Test::MatchesNot(regex) => !regex.is_match(value),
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
    let mut parser = Parser { text, at: 0 };
    let selector = parser.selector().ok_or_else(|| parser.error())?;
    if parser.at < text.len() {
        return Err(parser.error());
    }
    Ok(Expression::Select(selector))
}

struct Parser<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> Parser<'a> {
    fn error(&self) -> String {
        let rest = self.text[self.at..].chars().next();
        let found = rest.map_or_else(|| "end of input".to_owned(), |c| format!("character {c:?}"));
        format!("1:{}: parse error: unexpected {found}", self.at + 1)
    }

    fn take(&mut self, word: &str) -> Option<()> {
        self.text[self.at..].starts_with(word).then(|| self.at += word.len())
    }

    fn spaces(&mut self) {
        self.at += self.text[self.at..].bytes().take_while(u8::is_ascii_whitespace).count();
    }

    fn name(&mut self) -> &'a str {
        let text = self.text;
        let length = text[self.at..].bytes().take_while(|b| b.is_ascii_alphanumeric() || b"_:".contains(b)).count();
        let start = self.at;
        self.at += length;
        &text[start..self.at]
    }

    fn selector(&mut self) -> Option<Selector> {
        let mut matchers = Vec::new();
        let name = self.name();
        if !name.is_empty() {
            matchers.push(Matcher { label: "__name__".to_owned(), test: Test::Equal, value: name.to_owned() });
        }
        if self.take("{").is_some() {
            self.matchers(&mut matchers)?;
        }
        if matchers.is_empty() {
            return None;
        }
        let range = if self.take("[").is_some() { Some(self.range()?) } else { None };
        Some(Selector { matchers, range })
    }

    fn matchers(&mut self, matchers: &mut Vec<Matcher>) -> Option<()> {
        loop {
            self.spaces();
            if self.take("}").is_some() {
                return Some(());
            }
            let label = self.name().to_owned();
            self.spaces();
            let operator = ["=~", "!~", "!=", "="].into_iter().find(|operator| self.take(operator).is_some())?;
            self.spaces();
            let value = self.quoted()?;
            // Prometheus anchors every regular expression.
            let regex = || Regex::new(&format!("^(?s:{value})$")).ok();
            let test = match operator {
                "=~" => Test::Matches(regex()?),
                "!~" => Test::MatchesNot(regex()?),
                "!=" => Test::NotEqual,
                _ => Test::Equal,
            };
            matchers.push(Matcher { label, test, value });
            self.spaces();
            if self.take(",").is_none() && !self.text[self.at..].starts_with('}') {
                return None;
            }
        }
    }

    fn quoted(&mut self) -> Option<String> {
        self.take("\"")?;
        let mut out = String::new();
        let mut chars = self.text[self.at..].char_indices();
        while let Some((offset, c)) = chars.next() {
            match c {
                '"' => {
                    self.at += offset + 1;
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

    fn range(&mut self) -> Option<Duration> {
        let digits = self.text[self.at..].bytes().take_while(u8::is_ascii_digit).count();
        let number: u64 = self.text[self.at..self.at + digits].parse().ok()?;
        self.at += digits;
        let units = [("ms", 1), ("s", 1000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];
        let unit = units.into_iter().find_map(|(word, ms)| self.take(word).map(|()| ms))?;
        self.take("]")?;
        Some(Duration::from_millis(number * unit))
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
    fn names_of_pods_match() {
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
    fn selectors_are_read() {
        let Ok(Expression::Select(selector)) = parse(r#"{__name__=~"a|b",namespace="shop",container!=""}[300s]"#)
        else {
            panic!("not read");
        };
        assert_eq!((selector.matchers.len(), selector.range), (3, Some(Duration::from_mins(5))));
        assert!(matches!(parse("time()"), Ok(Expression::Time)));
        assert_eq!(parse("").unwrap_err(), "no expression found in input");
        assert_eq!(parse("sum(x)").unwrap_err(), "1:4: parse error: unexpected character '('");
        assert!(parse("up{").is_err());
    }
}
