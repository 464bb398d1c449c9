//! What holds for the output of every command in every transcript.
//!
//! A sentence has at least five words, and is compared without its label and the names of its workloads. Rows of tables,
//! the rows of pods, lists of changed values, commands, manifests and diffs are no sentences.

use std::collections::BTreeSet;
use std::path::Path;

use rstest::rstest;

const COLUMNS: usize = 80;
const MIN_WORDS: usize = 5;

struct Command {
    line: String,
    output: Vec<String>,
}

fn commands() -> Vec<Command> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/simulator/journeys/snapshots");
    let files = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let transcripts = files.filter(|path| path.extension().is_some_and(|extension| extension == "snap"));

    let mut commands = Vec::new();
    for transcript in transcripts.map(|path| std::fs::read_to_string(path).unwrap()) {
        for entry in transcript.split("\n$ kubectl kapr ").skip(1) {
            let (line, rest) = entry.split_once('\n').unwrap();
            let output = rest.split("[exit ").next().unwrap().lines().map(str::to_owned).collect();
            commands.push(Command { line: line.to_owned(), output });
        }
    }
    assert!(commands.len() > 300, "only {} commands were found", commands.len());
    commands
}

impl Command {
    /// Whether it prints a document, or tables of any width.
    fn is_unwrapped(&self) -> bool {
        let has_format = ["-o wide", "-o markdown", "-o yaml", "-o csv"].iter().any(|flag| self.line.contains(flag));
        has_format || ["export", "inject"].iter().any(|verb| self.line.starts_with(verb))
    }
}

fn has_command(line: &str) -> bool {
    ["kubectl ", "git "].iter().any(|program| line.contains(program))
}

/// Joins each line to the one before it, if its first word had no room there.
fn paragraphs(lines: &[String]) -> Vec<String> {
    let mut paragraphs = Vec::<String>::new();
    let mut last_width = 0;
    for line in lines {
        let first_word = line.split_whitespace().next().map_or(0, |word| word.chars().count());
        let starts_message = ["Warning: ", "Note: ", "error: ", "hint: "].iter().any(|label| line.starts_with(label));
        let is_continued = first_word > 0 && last_width <= COLUMNS && last_width + 1 + first_word > COLUMNS;
        match paragraphs.last_mut() {
            Some(paragraph) if is_continued && !starts_message && !line.trim().contains("  ") => {
                paragraph.extend([" ", line.trim()]);
            }
            _ => paragraphs.push(line.trim().to_owned()),
        }
        last_width = line.chars().count();
    }
    paragraphs
}

/// Without `Warning: ` or `deployment/web in shop: `.
fn without_prefixes(paragraph: &str) -> &str {
    let Some((prefix, rest)) = paragraph.split_once(": ") else { return paragraph };
    let is_label = ["Warning", "Note", "error", "hint"].contains(&prefix);
    let is_subject = prefix.split(", ").all(|name| name.split(' ').next().is_some_and(|word| word.contains('/')));
    if is_label || is_subject { without_prefixes(rest) } else { paragraph }
}

fn repeated_sentences(output: &[String]) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let mut repeated = Vec::new();
    for paragraph in paragraphs(output) {
        // A field has one gap after its label, and a row has several.
        let cells = paragraph.split("  ").filter(|cell| !cell.is_empty()).collect::<Vec<_>>();
        let is_pod_row = cells.len() == 2 && paragraph.starts_with(['✔', '⚠', '✖']);
        let is_row = cells.len() > 2 || is_pod_row || paragraph.starts_with(['|', '#', '+', '-']);
        let is_data = is_row || paragraph.contains('→') || has_command(&paragraph);
        let Some(prose) = cells.last().filter(|_| !is_data) else { continue };

        let sentences = without_prefixes(prose.trim()).split(". ").map(|sentence| sentence.trim_end_matches('.'));
        let sentences = sentences.filter(|sentence| sentence.split(' ').count() >= MIN_WORDS);
        repeated.extend(sentences.filter(|sentence| !seen.insert((*sentence).to_owned())).map(str::to_owned));
    }
    repeated
}

#[test]
fn no_command_says_a_sentence_twice() {
    let repeats = commands().into_iter().flat_map(|command| {
        repeated_sentences(&command.output).into_iter().map(move |sentence| format!("{}: {sentence}", command.line))
    });
    let repeats = repeats.collect::<Vec<_>>();
    assert!(repeats.is_empty(), "{}", repeats.join("\n"));
}

#[test]
fn only_commands_and_wide_output_exceed_the_terminal() {
    let lines = commands().into_iter().filter(|command| !command.is_unwrapped()).flat_map(|command| command.output);
    let too_wide =
        lines.filter(|line| line.chars().count() > COLUMNS && !has_command(line) && !line.starts_with(['+', '-']));
    let too_wide = too_wide.collect::<Vec<_>>();
    assert!(too_wide.is_empty(), "{}", too_wide.join("\n"));
}

#[rstest]
#[case::with_other_subjects(
    "Warning: deployment/a: its startup was not tested\ndeployment/b: its startup was not tested.",
    1
)]
#[case::in_a_field("Note: it has no other pod\n  checks   it has no other pod", 1)]
#[case::rows("a  2  cpu 1 to 2 or 3\nb  2  cpu 1 to 2 or 3", 0)]
fn a_repeated_sentence_is_found(#[case] output: &str, #[case] count: usize) {
    assert_eq!(repeated_sentences(&output.lines().map(str::to_owned).collect::<Vec<_>>()).len(), count);
}
