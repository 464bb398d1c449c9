//! Messages stay typed until the terminal, so that no code has to search kapr's own text.

use super::{Source, assert_no_violations, has_word, sources, test_modules};

const WRITER: &str = "src/render/term/diagnostic.rs";

fn production_sources() -> Vec<Source> {
    let mut sources = sources();
    let tests = test_modules(&sources);
    sources.retain(|source| source.layer().is_some());
    sources.retain(|source| !tests.iter().any(|test| source.path.with_extension("").starts_with(test)));
    sources
}

fn production_lines(source: &Source) -> impl Iterator<Item = (usize, &str)> {
    source.code().take_while(|(_, line)| *line != "mod tests {")
}

#[test]
fn one_file_writes_the_label_of_a_warning() {
    let mut writers = production_sources();
    writers.retain(|source| production_lines(source).any(|(_, line)| line.contains("Warning: ")));

    let paths: Vec<_> = writers.iter().map(|source| source.path.to_str().unwrap()).collect();
    assert_eq!(paths, [WRITER], "make a `Diagnostic` instead");
}

#[test]
fn no_text_is_searched_for_commands() {
    let mut violations = Vec::new();
    for source in &production_sources() {
        for (number, _) in production_lines(source).filter(|(_, line)| has_word(line, "starts_command")) {
            violations.push(source.violation(number, "mark the span as `TextStyle::Command`"));
        }
    }
    assert_no_violations(&violations);
}
