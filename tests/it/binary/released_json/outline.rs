//! The fields and entries of JSON output, without the values that differ from run to run.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::{Value, json};

/// The fields that tell the entries of a list apart.
const IDENTIFIERS: [&str; 10] = [
    "/kind",
    "/workload/kind",
    "/workload/name",
    "/object/name",
    "/id",
    "/finding",
    "/rule",
    "/container",
    "/key",
    "/value",
];

/// By the path of each object, its fields as `NAME:TYPE`, or as `NAME` if they are null. `#2` stands for a second entry
/// with the same path.
#[derive(Default)]
pub struct Outline(BTreeMap<String, BTreeSet<String>>);

impl Outline {
    /// Reads what `Display` has written.
    pub fn parse(text: &str) -> Self {
        let lines = text.lines().map(|line| line.split_once(" = ").unwrap());
        Self(lines.map(|(path, fields)| (path.to_owned(), fields.split(' ').map(str::to_owned).collect())).collect())
    }

    /// Adds a document, or one event.
    pub fn add(&mut self, command: &str, document: &Value) {
        self.visit(&entry_path(command, document), document);
    }

    fn visit(&mut self, path: &str, value: &Value) {
        for (name, field) in value.as_object().into_iter().flatten() {
            self.insert(path, format!("{name}{}", type_suffix(field)));
            self.visit(&format!("{path}.{name}"), field);
        }

        // Lists of strings hold messages and suggested commands, which may change.
        let entries = value.as_array().into_iter().flatten().filter(|entry| !entry.is_string());
        let mut counts = BTreeMap::<String, usize>::new();
        for entry in entries {
            let path = entry_path(path, entry);
            let count = counts.entry(path.clone()).or_default();
            *count += 1;
            if *count > 1 {
                self.insert(&path, format!("#{count}"));
            }
            self.visit(&path, entry);
        }
    }

    fn insert(&mut self, path: &str, field: String) {
        self.0.entry(path.to_owned()).or_default().insert(field);
    }

    /// A field that was null may have any type.
    fn has(&self, path: &str, field: &str) -> bool {
        let mut fields = self.0.get(path).into_iter().flatten();
        fields.any(|own| own == field || own.rsplit_once(':').is_some_and(|(name, _)| name == field))
    }

    pub fn lost_in(&self, later: &Self) -> Self {
        let mut lost = Self::default();
        for (path, fields) in &self.0 {
            for field in fields.iter().filter(|field| !later.has(path, field)) {
                lost.insert(path, field.clone());
            }
        }
        lost
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for Outline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (path, fields) in &self.0 {
            writeln!(f, "{path} = {}", fields.iter().map(String::as_str).collect::<Vec<_>>().join(" "))?;
        }
        Ok(())
    }
}

fn entry_path(list: &str, entry: &Value) -> String {
    let names = IDENTIFIERS.iter().filter_map(|pointer| entry.pointer(pointer)?.as_str());
    format!("{list}[{}]", names.collect::<Vec<_>>().join("/"))
}

fn type_suffix(value: &Value) -> &'static str {
    match value {
        Value::Null => "",
        Value::Bool(_) => ":bool",
        Value::Number(_) => ":num",
        Value::String(_) => ":str",
        Value::Array(_) => ":list",
        Value::Object(_) => ":map",
    }
}

#[rstest::rstest]
#[case::additions(json!([{"key": "b"}, {"key": "a", "n": 2, "old": "x", "new": 1}, {"key": "a"}]), "")]
#[case::null_field(json!([{"key": "a", "n": 1}, {"key": "a"}]), "list[][a] = old\n")]
#[case::other_type(json!([{"key": "a", "n": "1", "old": null}, {"key": "a"}]), "list[][a] = n:num\n")]
#[case::replaced_entry(json!([{"key": "a", "n": 1, "old": null}, {"key": "b"}]), "list[][a] = #2\n")]
fn only_additions_are_no_loss(#[case] document: Value, #[case] lost: &str) {
    let mut earlier = Outline::default();
    earlier.add("list", &json!([{"key": "a", "n": 1, "old": null}, {"key": "a"}]));
    let mut later = Outline::default();
    later.add("list", &document);

    assert_eq!(Outline::parse(&earlier.to_string()).lost_in(&later).to_string(), lost);
}
