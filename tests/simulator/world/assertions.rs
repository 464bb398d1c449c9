//! Assertions on a command that has ended.

use super::Ended;
use super::process::Output;

impl Ended {
    #[track_caller]
    pub fn succeeds(self) -> Output {
        self.exits_with(0)
    }

    #[track_caller]
    pub fn exits_with(self, code: u8) -> Output {
        assert_eq!(self.code, code, "$ kubectl kapr {}\n{}{}", self.line, self.output.stderr, self.output.stdout);
        self.output
    }

    /// Also asserts that stderr is a single printable error with these phrases.
    #[track_caller]
    pub fn fails_with(self, code: u8, phrases: &[&str]) -> Output {
        let output = self.exits_with(code);
        let errors = output.stderr.lines().filter(|line| line.starts_with("error: ")).count();
        assert!(output.stderr.starts_with("error: ") && errors == 1, "{}", output.stderr);
        assert_contains(&output.stderr, phrases);
        assert_printable(&output.stderr);
        assert_printable(&output.stdout);
        output
    }
}

#[track_caller]
pub fn assert_contains(text: &str, phrases: &[&str]) {
    for phrase in phrases {
        assert!(text.contains(phrase), "no {phrase:?} in {text}");
    }
}

#[track_caller]
pub fn assert_printable(text: &str) {
    assert_eq!(text.chars().find(|character| is_invisible(*character)), None, "{text:?}");
}

/// The ranges are zero-width characters, line separators and bidirectional controls.
fn is_invisible(character: char) -> bool {
    character.is_control() && character != '\n'
        || matches!(character, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}')
}
