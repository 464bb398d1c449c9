//! The parts of `repository` keep to their jobs.

use std::path::Path;

use regex::Regex;

use super::{assert_no_violations, sources};

#[test]
fn an_edit_receives_its_source_and_its_readers() {
    let identifies = Regex::new(r"\b(Sought|(identify|follow|select_among|with_source)\()").unwrap();
    let lists_environments = Regex::new(r"\.(environments|foreign_parents)\(|catalog\.readers\(").unwrap();

    let mut violations = Vec::new();
    for source in sources().iter().filter(|source| source.layer() == Some("repository")) {
        let is_edit = source.path.starts_with("src/repository/edit");
        // The first two find the candidate sources.
        let may_list = ["discovery", "identify", "readers", "tests"]
            .iter()
            .any(|folder| source.path.starts_with(Path::new("src/repository").join(folder)));

        for (number, line) in source.code() {
            if is_edit && identifies.is_match(line) {
                violations.push(source.violation(number, "`edit/` receives a `Source`, and never identifies one"));
            }
            if !may_list && lists_environments.is_match(line) {
                violations.push(source.violation(number, "use `Readers::of`"));
            }
        }
    }
    assert_no_violations(&violations);
}

#[test]
fn each_doubt_about_a_source_has_a_variant() {
    let untyped_doubt = Regex::new(r"(doubt\w*(\(.*\))?|pub unverified)(:| ->) Option<String>").unwrap();

    let mut violations = Vec::new();
    for source in sources().iter().filter(|source| matches!(source.layer(), Some("repository" | "workflows"))) {
        for (number, line) in source.code() {
            if untyped_doubt.is_match(line) {
                violations.push(source.violation(number, "add a variant to `Doubt`"));
            }
        }
    }
    assert_no_violations(&violations);
}
