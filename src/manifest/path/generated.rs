//! Generated documents with unusual scalars, anchors and nesting, for the reader and the editor.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use super::*;
use crate::core::testing::containers;
use crate::sandbox::SeededRng;

const SEEDS: u64 = 40;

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

/// The same seed gives the same first entries.
fn document(seed: u64, entries: usize) -> String {
    let mut rng = SeededRng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let mut text = "first: &first {a: 1}\n".to_owned();
    for index in 0..entries {
        let scalar = rng.pick(&SCALARS);
        let depth = usize::try_from(rng.below(12)).unwrap();
        let value = match rng.below(6) {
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
    for seed in 0..SEEDS {
        let text = document(seed, 30);

        assert_eq!(json_documents(&text)[0]["resources"]["requests"]["cpu"], "100m", "seed {seed}:\n{text}");
        assert_eq!(edit(&text).unwrap(), text.replace("cpu: 100m", "cpu: 250m"), "seed {seed}");
    }
}

#[test]
fn a_damaged_document_is_edited_or_refused() {
    for seed in 0..SEEDS {
        let mut rng = SeededRng(seed);
        let mut text = document(seed, 30).chars().collect::<Vec<_>>();
        for _ in 0..3 {
            let index = usize::try_from(rng.below(text.len() as u64)).unwrap();
            text[index] = rng.pick(&['\n', '\t', '*', '&', '[', '"', ':', '#', '\u{feff}', ' ']);
        }
        let text = String::from_iter(text);

        let documents = json_documents(&text);
        if let Ok(edited) = edit(&text) {
            assert_eq!(json_documents(&edited).len(), documents.len(), "seed {seed}:\n{text}");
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

    for seed in 0..3 {
        let texts = [100, 1000].map(|entries| document(seed, entries));
        let mut fastest = [Duration::MAX; 2];
        let is_linear = (0..50).any(|attempt| {
            fastest = [0, 1].map(|size| fastest[size].min(time(&texts[size])));
            attempt >= 2 && fastest[1] <= 15 * fastest[0]
        });
        assert!(is_linear, "seed {seed}: {fastest:?}");
    }
}
