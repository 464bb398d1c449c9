//! Selection of the reporter and of color, as a pure function of the terminal and the flags.
//!
//! The caller reads the environment. Every rule has a case in the tests below.

/// Facts about the terminal and the environment.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts, each named at the call site")]
pub(crate) struct TerminalEnv<'a> {
    pub stdout_is_tty: bool,
    pub stderr_is_tty: bool,
    /// `CI` is set and not `false` or empty. Some CI systems emulate a terminal.
    pub is_ci: bool,
    /// `TERM`.
    pub term: Option<&'a str>,
    /// `NO_COLOR` is set, even if empty. This is kubectl's rule, which is stricter than no-color.org's.
    pub no_color: bool,
    /// Logs also go to stderr (`-v`), where they would corrupt a live view.
    pub logs_to_stderr: bool,
    /// A Windows console, which sets no `TERM`, has agreed to interpret ANSI sequences.
    pub has_ansi_console: bool,
}

/// `--progress`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ProgressFlag {
    #[default]
    Auto,
    Tty,
    Plain,
    Json,
    Quiet,
}

impl ProgressFlag {
    /// The values with their command-line names.
    pub(crate) const ALL: [(&'static str, Self); 5] = [
        ("auto", Self::Auto),
        ("tty", Self::Tty),
        ("plain", Self::Plain),
        ("json", Self::Json),
        ("quiet", Self::Quiet),
    ];
}

/// The `-o` formats that a run supports.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum OutputFlag {
    /// The text summary.
    #[default]
    Text,
    /// One JSON object for each event.
    Json,
}

/// `--color`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ColorFlag {
    #[default]
    Auto,
    Always,
    Never,
}

impl ColorFlag {
    /// The values with their command-line names.
    pub(crate) const ALL: [(&'static str, Self); 3] =
        [("auto", Self::Auto), ("always", Self::Always), ("never", Self::Never)];
}

/// The progress output on stderr.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Progress {
    /// A view that is redrawn in place.
    Live,
    /// A line for each change.
    Plain,
    /// A JSON object for each event.
    Json,
    /// Nothing.
    Quiet,
}

/// How a run is reported.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Mode {
    pub progress: Progress,
    /// What stdout carries: the summary at the end, or the events as JSON.
    pub output: OutputFlag,
    pub color_stdout: bool,
    pub color_stderr: bool,
}

/// Resolves the mode. Explicit flags override detection.
pub(crate) fn resolve(env: TerminalEnv<'_>, progress: ProgressFlag, output: OutputFlag, color: ColorFlag) -> Mode {
    let supports_escapes = match env.term {
        Some("dumb" | "") => false,
        Some(_) => true,
        None => env.has_ansi_console,
    };
    let live = env.stderr_is_tty && supports_escapes && !env.is_ci && !env.logs_to_stderr;
    let default_progress = match output {
        // The JSON output has every event, and stdout may be the same terminal.
        OutputFlag::Json => Progress::Quiet,
        OutputFlag::Text if live => Progress::Live,
        OutputFlag::Text => Progress::Plain,
    };
    let progress = match progress {
        ProgressFlag::Auto => default_progress,
        ProgressFlag::Tty => Progress::Live,
        ProgressFlag::Plain => Progress::Plain,
        ProgressFlag::Json => Progress::Json,
        ProgressFlag::Quiet => Progress::Quiet,
    };
    let colored = |is_tty: bool| match color {
        ColorFlag::Always => true,
        ColorFlag::Never => false,
        ColorFlag::Auto => is_tty && supports_escapes && !env.no_color,
    };
    Mode { progress, output, color_stdout: colored(env.stdout_is_tty), color_stderr: colored(env.stderr_is_tty) }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    /// Letters: `o` stdout and `e` stderr are terminals, `c` CI, `n` `NO_COLOR`, `v` logs, `w` a Windows console.
    fn terminal_env<'a>(letters: &str, term: &'a str) -> TerminalEnv<'a> {
        TerminalEnv {
            stdout_is_tty: letters.contains('o'),
            stderr_is_tty: letters.contains('e'),
            is_ci: letters.contains('c'),
            no_color: letters.contains('n'),
            logs_to_stderr: letters.contains('v'),
            has_ansi_console: letters.contains('w'),
            term: (term != "unset").then_some(term),
        }
    }

    #[rstest]
    #[case("oe", "xterm-256color", ProgressFlag::Auto, Progress::Live)]
    #[case("e", "xterm", ProgressFlag::Auto, Progress::Live)]
    #[case("o", "xterm", ProgressFlag::Auto, Progress::Plain)]
    #[case("", "xterm", ProgressFlag::Auto, Progress::Plain)]
    #[case("oec", "xterm", ProgressFlag::Auto, Progress::Plain)]
    #[case("oev", "xterm", ProgressFlag::Auto, Progress::Plain)]
    #[case("oe", "dumb", ProgressFlag::Auto, Progress::Plain)]
    #[case("oe", "", ProgressFlag::Auto, Progress::Plain)]
    #[case("oe", "unset", ProgressFlag::Auto, Progress::Plain)]
    #[case("oew", "unset", ProgressFlag::Auto, Progress::Live)]
    #[case("oen", "xterm", ProgressFlag::Auto, Progress::Live)]
    #[case("", "dumb", ProgressFlag::Tty, Progress::Live)]
    #[case("oe", "xterm", ProgressFlag::Plain, Progress::Plain)]
    #[case("oe", "xterm", ProgressFlag::Json, Progress::Json)]
    #[case("oe", "xterm", ProgressFlag::Quiet, Progress::Quiet)]
    fn progress(#[case] letters: &str, #[case] term: &str, #[case] flag: ProgressFlag, #[case] want: Progress) {
        assert_eq!(resolve(terminal_env(letters, term), flag, OutputFlag::Text, ColorFlag::Auto).progress, want);
    }

    #[rstest]
    #[case(ProgressFlag::Auto, Progress::Quiet)]
    #[case(ProgressFlag::Tty, Progress::Live)]
    #[case(ProgressFlag::Plain, Progress::Plain)]
    #[case(ProgressFlag::Quiet, Progress::Quiet)]
    fn json_output_disables_progress_by_default(#[case] flag: ProgressFlag, #[case] want: Progress) {
        let mode = resolve(terminal_env("oe", "xterm"), flag, OutputFlag::Json, ColorFlag::Auto);
        assert_eq!((mode.progress, mode.output), (want, OutputFlag::Json));
    }

    #[rstest]
    #[case("oe", "xterm", ColorFlag::Auto, (true, true))]
    #[case("e", "xterm", ColorFlag::Auto, (false, true))]
    #[case("o", "xterm", ColorFlag::Auto, (true, false))]
    #[case("oen", "xterm", ColorFlag::Auto, (false, false))]
    #[case("oe", "dumb", ColorFlag::Auto, (false, false))]
    #[case("oec", "xterm", ColorFlag::Auto, (true, true))]
    #[case("oen", "dumb", ColorFlag::Always, (true, true))]
    #[case("oe", "xterm", ColorFlag::Never, (false, false))]
    fn colors(#[case] letters: &str, #[case] term: &str, #[case] flag: ColorFlag, #[case] want: (bool, bool)) {
        let mode = resolve(terminal_env(letters, term), ProgressFlag::Auto, OutputFlag::Text, flag);
        assert_eq!((mode.color_stdout, mode.color_stderr), want);
    }
}
