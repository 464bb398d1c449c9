//! CEL literals for resource blocks. Strings use single quotes, and each block is wrapped in `dyn(…)` because blocks
//! differ in shape. The literals can be parsed back, so the blocks can be read from an installed policy.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::block::ResourceBlock;

/// A map literal with one block per container.
pub(super) fn blocks(by_container: &BTreeMap<String, ResourceBlock>) -> String {
    map_literal(by_container, block_literal)
}

/// A map literal with a list of blocks per container.
pub(super) fn block_lists(by_container: &BTreeMap<String, Vec<ResourceBlock>>) -> String {
    map_literal(by_container, |list| format!("[{}]", list.iter().map(block_literal).collect::<Vec<_>>().join(", ")))
}

fn map_literal<T>(items: &BTreeMap<String, T>, value: impl Fn(&T) -> String) -> String {
    let entries = items.iter().map(|(name, item)| format!("{}: {}", string_literal(name), value(item)));
    format!("{{{}}}", entries.collect::<Vec<_>>().join(", "))
}

fn block_literal(block: &ResourceBlock) -> String {
    let string_map = |entries: &BTreeMap<String, String>| map_literal(entries, |value| string_literal(value));
    let mut fields = Vec::new();
    if !block.requests.is_empty() {
        fields.push(format!("'requests': {}", string_map(&block.requests)));
    }
    if !block.limits.is_empty() {
        fields.push(format!("'limits': {}", string_map(&block.limits)));
    }
    if !block.claims.is_empty() {
        let claims = block.claims.iter().map(string_map).collect::<Vec<_>>();
        fields.push(format!("'claims': [{}]", claims.join(", ")));
    }
    format!("dyn({{{}}})", fields.join(", "))
}

/// Quotes and backslashes are escaped, and control characters become spaces.
pub(super) fn string_literal(text: &str) -> String {
    let mut out = String::from("'");
    for character in text.chars() {
        match character {
            '\'' | '\\' => out.extend(['\\', character]),
            character if character.is_control() => out.push(' '),
            character => out.push(character),
        }
    }
    out.push('\'');
    out
}

/// Parses a literal written by this module; `None` for anything else.
pub(super) fn parse(literal: &str) -> Option<Value> {
    let mut reader = Reader { rest: literal };
    let value = reader.value()?;
    reader.skip_whitespace().is_empty().then_some(value)
}

struct Reader<'a> {
    rest: &'a str,
}

impl<'a> Reader<'a> {
    fn skip_whitespace(&mut self) -> &'a str {
        self.rest = self.rest.trim_start();
        self.rest
    }

    fn eat(&mut self, token: &str) -> Option<()> {
        self.rest = self.skip_whitespace().strip_prefix(token)?;
        Some(())
    }

    fn value(&mut self) -> Option<Value> {
        match self.skip_whitespace().chars().next()? {
            '\'' => self.string().map(Value::String),
            '{' => self.map(),
            '[' => self.list(),
            _ => {
                self.eat("dyn(")?;
                let value = self.value()?;
                self.eat(")")?;
                Some(value)
            }
        }
    }

    fn string(&mut self) -> Option<String> {
        self.eat("'")?;
        let mut out = String::new();
        let mut characters = self.rest.char_indices();
        loop {
            match characters.next()? {
                (at, '\'') => {
                    self.rest = &self.rest[at + 1..];
                    return Some(out);
                }
                (_, '\\') => out.push(characters.next()?.1),
                (_, character) => out.push(character),
            }
        }
    }

    fn map(&mut self) -> Option<Value> {
        self.eat("{")?;
        let mut out = Map::new();
        while self.eat("}").is_none() {
            if !out.is_empty() {
                self.eat(",")?;
            }
            let key = self.string()?;
            self.eat(":")?;
            out.insert(key, self.value()?);
        }
        Some(Value::Object(out))
    }

    fn list(&mut self) -> Option<Value> {
        self.eat("[")?;
        let mut out = Vec::new();
        while self.eat("]").is_none() {
            if !out.is_empty() {
                self.eat(",")?;
            }
            out.push(self.value()?);
        }
        Some(Value::Array(out))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn any_block() -> impl Strategy<Value = ResourceBlock> {
        let amounts = || prop::collection::btree_map("[a-z./-]{1,12}", "[0-9]{1,4}(m|Mi)?", 0..3);
        (
            amounts(),
            amounts(),
            prop::collection::vec(prop::collection::btree_map("name", "[a-z'\\\\]{1,8}", 1..2), 0..2),
        )
            .prop_map(|(requests, limits, claims)| ResourceBlock { requests, limits, claims })
    }

    proptest! {
        #[test]
        fn literals_round_trip(all in prop::collection::btree_map("[a-z-]{1,9}", prop::collection::vec(any_block(), 0..3), 0..3)) {
            let value = parse(&block_lists(&all)).unwrap();
            prop_assert_eq!(serde_json::from_value::<BTreeMap<String, Vec<ResourceBlock>>>(value).unwrap(), all);
        }

        #[test]
        fn trailing_text_is_rejected(block in any_block(), text in "[!-~]\\PC{0,20}") {
            let literal = blocks(&BTreeMap::from([("app".to_owned(), block)]));
            prop_assert!(parse(&literal).is_some());
            prop_assert_eq!(parse(&(literal + &text)), None);
        }

        #[test]
        fn an_unterminated_map_is_rejected(text in "\\{[^}]{0,20}") {
            prop_assert_eq!(parse(&text), None);
        }
    }

    #[test]
    fn blocks_render_as_cel_literals() {
        let block = serde_json::from_str(r#"{"requests":{"cpu":"50m","memory":"32Mi"},"limits":{"memory":"32Mi"}}"#);
        let all = BTreeMap::from([("app".to_owned(), block.unwrap()), ("side".to_owned(), ResourceBlock::default())]);
        let want = "{'app': dyn({'requests': {'cpu': '50m', 'memory': '32Mi'}, 'limits': {'memory': '32Mi'}}), 'side': dyn({})}";
        assert_eq!(blocks(&all), want);
    }

    #[test]
    fn numbers_and_trailing_text_are_rejected() {
        assert_eq!(parse("{'a': 1}"), None);
        assert_eq!(parse("{'a': 'b'} x"), None);
    }
}
