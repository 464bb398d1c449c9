//! How a command names the path that it writes.

/// What the path after a word is to its command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Output {
    Redirection,
    /// The value of an output flag.
    Argument,
}

impl Output {
    /// For a generator of manifests. Every file below its output counts as generated, so only its exact flags do.
    pub(super) fn of_generator_after(word: &str) -> Option<Self> {
        let is_flag = ["-o", "-m", "--output", "--output-dir", "--output-files"].contains(&word);
        if is_flag { Some(Self::Argument) } else { Self::redirection_after(word) }
    }

    pub(super) fn redirection_after(word: &str) -> Option<Self> {
        (word == ">").then_some(Self::Redirection)
    }

    /// A redirection cannot write a directory.
    pub(super) fn may_be_directory(self) -> bool {
        self != Self::Redirection
    }
}

/// In a message or a program, these redirect nothing.
const ARROWS: [&str; 2] = ["=>", "->"];

/// Makes each `>` that redirects a word of its own. `>>` keeps what the file has, and becomes the word `append`.
pub(super) fn separate_redirections(line: &str) -> String {
    let line = line.replace(">>", " append ");
    ARROWS.iter().fold(line, |line, arrow| line.replace(arrow, " ")).replace('>', " > ")
}

/// The text before and after the last `>`, unless that is part of an arrow.
pub(super) fn split_at_redirection(line: &str) -> Option<(&str, &str)> {
    let (command, target) = line.rsplit_once('>')?;
    let is_arrow = ARROWS.iter().any(|arrow| line[..=command.len()].ends_with(arrow));
    (!is_arrow).then_some((command, target))
}

pub(super) fn is_download(line: &str) -> bool {
    line.contains("curl ") || line.contains("wget ")
}
