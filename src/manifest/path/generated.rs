//! Generated documents with unusual scalars, anchors and nesting, for the reader and the editor.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use proptest::collection::vec;
use proptest::sample::{Index, select};
use proptest::strategy::{Strategy, ValueTree as _};
use proptest::test_runner::TestRunner;

use super::*;
use crate::core::testing::containers;

const DOCUMENTS: usize = 40;

const SCALARS: [&str; 22] = [
    "89445001021980000001234",
    "-32000000000000000000",
    "1_000_000_000_000_000_000_000",
    "0x1ffffffffffffffff",
    "-0x1_ffff_ffff_ffff_ffff",
    "0b11111111111111111111111111111111111111111111111111111111111111111",
    "0o7777777777777777777777777",
    "12e4567",
    "-.inf",
    ".NaN",
    "0777",
    "1:30",
    "~",
    "off",
    "2027-01-09",
    "!!str 1",
    "'it''s'",
    "\"\\u00e9\\t\"",
    "é日本",
    "''",
    "[]",
    "{}",
];

fn draw<T>(runner: &mut TestRunner, strategy: &impl Strategy<Value = T>) -> T {
    strategy.new_tree(runner).unwrap().current()
}

fn document(runner: &mut TestRunner, entries: usize) -> String {
    let entries = draw(runner, &vec((select(&SCALARS[..]), 0..12_usize, 0..6), entries));

    let mut text = "first: &first {a: 1}\n".to_owned();
    for (index, (scalar, depth, form)) in entries.into_iter().enumerate() {
        let value = match form {
            0 => format!(" &anchor{index} {scalar}\nalias{index}: *anchor{index}"),
            1 => format!(" {}{scalar}{}", "[".repeat(depth), "]".repeat(depth)),
            2 => format!("\n{}{scalar}", "- ".repeat(depth + 1)),
            3 => format!("\n  <<: *first\n  b: {scalar} # {scalar}"),
            4 => format!(" |\n  {scalar}\n  : - {{"),
            _ => format!(" {scalar}"),
        };
        writeln!(text, "key{index}:{value}").unwrap();
    }
    text + "resources:\n  requests: {cpu: 100m}\n"
}

fn edit(text: &str) -> Result<String, InputError> {
    let values = containers(&[("app", "requests.cpu=250m")])["app"];
    set(text, &[Segment::Document(0), Segment::Key("resources".to_owned())], Content::Values(Shape::Resources, &values))
}

#[test]
fn an_unusual_document_is_read_and_only_its_value_is_edited() {
    let runner = &mut TestRunner::deterministic();
    for _ in 0..DOCUMENTS {
        let text = document(runner, 30);

        assert_eq!(json_documents(&text)[0]["resources"]["requests"]["cpu"], "100m", "{text}");
        assert_eq!(edit(&text).unwrap(), text.replace("cpu: 100m", "cpu: 250m"));
    }
}

#[test]
fn a_damaged_document_is_edited_or_refused() {
    let runner = &mut TestRunner::deterministic();
    let damage =
        (proptest::arbitrary::any::<Index>(), select(&['\n', '\t', '*', '&', '[', '"', ':', '#', '\u{feff}'][..]));
    for _ in 0..DOCUMENTS {
        let mut text = document(runner, 30).chars().collect::<Vec<_>>();
        for (place, character) in draw(runner, &vec(&damage, 3)) {
            *place.get_mut(&mut text) = character;
        }
        let text = String::from_iter(text);

        let documents = json_documents(&text);
        if let Ok(edited) = edit(&text) {
            assert_eq!(json_documents(&edited).len(), documents.len(), "{text}");
        }
    }
}

/// Other processes only ever add time, so the fastest attempts are compared.
#[test]
fn ten_times_the_input_costs_at_most_fifteen_times_the_work() {
    let time = |text: &str| {
        let start = Instant::now();
        assert!(json_documents(text)[0].is_object() && edit(text).is_ok());
        start.elapsed()
    };

    let runner = &mut TestRunner::deterministic();
    for _ in 0..3 {
        let texts = [100, 1000].map(|entries| document(runner, entries));
        let mut fastest = [Duration::MAX; 2];
        let is_linear = (0..50).any(|attempt| {
            fastest = [0, 1].map(|size| fastest[size].min(time(&texts[size])));
            attempt >= 2 && fastest[1] <= 15 * fastest[0]
        });
        assert!(is_linear, "{fastest:?}");
    }
}
