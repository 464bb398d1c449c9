//! The syntax of the commands that kapr prints for the user to paste.

use super::text::is_invisible;

/// PowerShell also ends a string at the typographic forms.
const SINGLE_QUOTES: [char; 5] = ['\'', '\u{2018}', '\u{2019}', '\u{201a}', '\u{201b}'];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Shell {
    /// sh, bash and zsh.
    Posix,
    /// PowerShell 5.1, which comes with Windows, and later versions.
    Windows,
}

impl Shell {
    pub(crate) const NATIVE: Self = if cfg!(windows) { Self::Windows } else { Self::Posix };

    /// Quotes an argument if needed.
    pub(crate) fn quote(self, word: &str) -> String {
        match self {
            Self::Posix => posix_word(word),
            Self::Windows if is_bare_in_powershell(word) => word.to_owned(),
            Self::Windows => powershell_string(word),
        }
    }

    /// Runs `second` only if `first` succeeds.
    pub(crate) fn chain(self, first: &str, second: &str) -> String {
        match self {
            Self::Posix => format!("{first} && {second}"),
            // 5.1 has no `&&`.
            Self::Windows => format!("{first}; if ($?) {{ {second} }}"),
        }
    }

    /// Sets an environment variable for the following commands.
    pub(crate) fn export(self, name: &str, value: &str) -> String {
        match self {
            Self::Posix => format!("export {name}={}", posix_word(value)),
            // A bare word would run as a command.
            Self::Windows => format!("$env:{name} = {}", powershell_string(value)),
        }
    }

    /// The output of `command` as one argument. It must be a single line.
    pub(crate) fn output_of(self, command: &str) -> String {
        match self {
            Self::Posix => format!("\"$({command})\""),
            // 5.1 would not pass double quotes on to the shell of `in_directory`.
            Self::Windows => format!("$({command})"),
        }
    }

    /// A single program with arguments that runs `command` in `directory`, which is already quoted.
    pub(crate) fn in_directory(self, directory: &str, command: &str) -> String {
        let (program, enter) = match self {
            Self::Posix => ("sh -c", format!("cd {directory} &&")),
            Self::Windows => {
                ("powershell -NoProfile -Command", format!("cd -LiteralPath {directory} -ErrorAction Stop;"))
            }
        };
        let script = self.quote(&format!("{enter} {command}"));
        format!("{program} {script}")
    }

    /// A single program with arguments that runs a line of several commands.
    pub(crate) fn script(self, line: &str) -> String {
        match self {
            Self::Posix if !line.contains(['"', '$', '`', '\\', '!']) => format!("sh -c \"{line}\""),
            Self::Posix => format!("sh -c {}", self.quote(line)),
            Self::Windows => format!("powershell -NoProfile -Command {}", self.quote(line)),
        }
    }

    /// Translates the backslashes that continue the commands in `text` on the next line.
    pub(crate) fn continue_lines(self, text: &str) -> String {
        match self {
            Self::Posix => text.to_owned(),
            Self::Windows => text.replace(" \\\n", " `\n"),
        }
    }
}

/// A NUL byte, which no argument can contain, gives an empty result.
fn posix_word(word: &str) -> String {
    // A screen shows no invisible character, so the shell must produce it.
    if let Some((at, invisible)) = word.match_indices(is_invisible).next() {
        let octal = invisible.bytes().map(|byte| format!("\\{byte:o}")).collect::<Vec<_>>().concat();
        let [before, after] = [&word[..at], &word[at + invisible.len()..]]
            .map(|part| if part.is_empty() { String::new() } else { posix_word(part) });
        return format!("{before}\"$(printf '{octal}')\"{after}");
    }

    let quote = |text| shlex::try_quote(text).unwrap_or_default();
    // shlex would quote every `--flag=value`.
    let has_safe_parts = word.split('=').all(|part| part.is_empty() || quote(part) == part);
    // zsh expands `=name` to the path of a program.
    let has_safe_start = !word.is_empty() && !word.starts_with('=');
    if has_safe_parts && has_safe_start { word.to_owned() } else { quote(word).into_owned() }
}

fn is_bare_in_powershell(word: &str) -> bool {
    let is_plain = word.chars().all(|c| c.is_ascii_alphanumeric() || "-_./\\:=+@".contains(c));
    // `-a.b` would become two arguments.
    let is_parameter = word.starts_with('-') && !word.starts_with("--");
    let is_split = is_parameter && word.contains(['.', ':']);
    is_plain && !is_split && !word.is_empty() && !word.starts_with('@')
}

fn powershell_string(text: &str) -> String {
    let mut out = String::from('\'');
    for character in text.chars() {
        if SINGLE_QUOTES.contains(&character) {
            out.push(character);
        }
        out.push(character);
    }
    out.push('\'');
    out
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::Shell;

    #[rstest]
    #[case(r"C:\shop\web.yaml", r"C:\shop\web.yaml")]
    #[case(r"C:\my shop", r"'C:\my shop'")]
    #[case("--url=http://a.b:9090", "--url=http://a.b:9090")]
    #[case("admin@prod", "admin@prod")]
    #[case("@prod", "'@prod'")]
    #[case("@{u}", "'@{u}'")]
    #[case("a,b", "'a,b'")]
    #[case("$HOME", "'$HOME'")]
    #[case("it's", "'it''s'")]
    #[case("it\u{2019}s", "'it\u{2019}\u{2019}s'")]
    #[case("-n", "-n")]
    #[case("-a.b", "'-a.b'")]
    #[case("", "''")]
    fn words_are_quoted_for_powershell(#[case] word: &str, #[case] want: &str) {
        assert_eq!(Shell::Windows.quote(word), want);
    }

    #[test]
    fn what_zsh_would_expand_is_quoted() {
        for word in ["=prod", "a*", "a?", "a[0]", "#a", "~a"] {
            assert_eq!(Shell::Posix.quote(word), format!("'{word}'"));
        }
    }

    #[rstest]
    #[case(Shell::Posix, ["a && b", "export A=b", "a \\\n b"])]
    #[case(Shell::Windows, ["a; if ($?) { b }", "$env:A = 'b'", "a `\n b"])]
    fn statements_have_the_syntax_of_the_shell(#[case] shell: Shell, #[case] want: [&str; 3]) {
        assert_eq!([shell.chain("a", "b"), shell.export("A", "b"), shell.continue_lines("a \\\n b")], want);
    }

    #[rstest]
    #[case(Shell::Posix, "./shop", r#"sh -c 'cd ./shop && gh "$(git)"'"#)]
    #[case(
        Shell::Windows,
        "a b",
        "powershell -NoProfile -Command 'cd -LiteralPath ''a b'' -ErrorAction Stop; gh $(git)'"
    )]
    fn a_command_runs_in_another_directory(#[case] shell: Shell, #[case] directory: &str, #[case] want: &str) {
        let command = format!("gh {}", shell.output_of("git"));
        assert_eq!(shell.in_directory(&shell.quote(directory), &command), want);
    }
}
