//! The files that `ls` and `find` list, as patterns.

use super::statement::words;
use crate::repository::files::is_yaml;

/// The words that may leave out some of the files that `find` starts with.
const EXCLUSIONS: [&str; 8] = ["!", "-not", "-path", "-prune", "-regex", "-newer", "grep", "head"];

/// What a command prints, as patterns. `unknown` stands for any other output.
pub(super) fn output(command: &str, unknown: char) -> Vec<String> {
    let words = words(&command.replace("${", "$").replace('}', ""));
    let patterns = match words.first().map(String::as_str) {
        Some("find") if !has_exclusions(&words) => {
            (1..words.len()).flat_map(|index| found_below(&words, index)).collect()
        }
        // For a directory, `ls` prints names without it.
        Some("ls" | "wildcard") => {
            let arguments = words.iter().take_while(|word| *word != "|");
            arguments.filter(|word| word.contains('*') || is_yaml(word)).cloned().collect()
        }
        _ => Vec::new(),
    };
    if patterns.is_empty() { vec![unknown.to_string()] } else { patterns }
}

/// The patterns of the files below the word at `index`, if that is a starting point of the `find` command in `words`.
pub(super) fn found_below(words: &[String], index: usize) -> Vec<String> {
    let is_path = |word: &String| !word.starts_with('-') && !["|", "!", "\\", ">"].contains(&word.as_str());
    if words[0] != "find" || index == 0 || !words[1..=index].iter().all(is_path) {
        return Vec::new();
    }
    let values = |keys: [&'static str; 2]| {
        words.windows(2).filter(move |pair| keys.contains(&pair[0].as_str())).map(|pair| pair[1].as_str())
    };
    let mut names = values(["-name", "-iname"]).filter(|_| !has_exclusions(words)).collect::<Vec<_>>();
    // A search of everything is not about manifests.
    if names.is_empty() && (words[index].contains(char::is_alphanumeric) || has_exclusions(words)) {
        names.push("*.y*ml");
    }
    let depth = if values(["-maxdepth"; 2]).any(|depth| depth == "1") { "" } else { "**/" };
    names.iter().map(|name| format!("{}/{depth}{name}", words[index].trim_end_matches('/'))).collect()
}

pub(super) fn has_exclusions(words: &[String]) -> bool {
    words.iter().any(|word| EXCLUSIONS.contains(&word.as_str()))
}
