//! Text helpers: sanitizing, truncation, wrapping, ages, times and plurals.
//!
//! Independent of events and styles.

use crate::core::base::name_list::name_list;
use crate::render::term::shell::Shell;
use std::borrow::Cow;
use std::fmt::Write as _;
use std::ops::Range;

use jiff::{SignedDuration, Timestamp};
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

/// The truncation marker. One column wide.
pub(crate) const ELLIPSIS: &str = "…";

/// Escapes every character that could move the cursor or hide, reorder or join text: C0 and C1 controls (including ESC,
/// CR and newline) and invisible characters (bidirectional overrides, variation selectors, tags). Combining marks stay.
///
/// Names and messages in a cluster may come from users with fewer permissions than the reader.
pub(crate) fn sanitize(text: &str) -> Cow<'_, str> {
    if text.chars().all(is_printable) {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        match c {
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push(' '),
            c if is_printable(c) => out.push(c),
            c if u32::from(c) < 0x100 => {
                let _ = write!(out, "\\x{:02x}", u32::from(c));
            }
            c => {
                let _ = write!(out, "\\u{{{:x}}}", u32::from(c));
            }
        }
    }
    Cow::Owned(out)
}

/// Escapes the same characters in JSON as `\uXXXX`, which preserves the value. serde escapes only C0.
pub(crate) fn sanitize_json(text: &str) -> Cow<'_, str> {
    if text.chars().all(|c| c == '\n' || is_printable(c)) {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        if c == '\n' || is_printable(c) {
            out.push(c);
        } else {
            for unit in c.encode_utf16(&mut [0; 2]) {
                let _ = write!(out, "\\u{unit:04x}");
            }
        }
    }
    Cow::Owned(out)
}

/// The inverse of [`sanitize`] for a text without backslashes and tabs. It also reads the escaped combining marks of
/// versions before 0.12.0.
pub(crate) fn unescape(text: &str) -> String {
    let mut parts = text.split('\\');
    let mut out = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match split_escape(part) {
            Some((character, rest)) => out.extend([character].into_iter().chain(rest.chars())),
            None => out.extend(["\\", part]),
        }
    }
    out
}

/// The character that the text after a backslash stands for, and the rest of that text.
fn split_escape(text: &str) -> Option<(char, &str)> {
    let (digits, rest) = match text.split_at_checked(1)? {
        ("n", rest) => return Some(('\n', rest)),
        ("r", rest) => return Some(('\r', rest)),
        ("x", rest) => rest.split_at_checked(2)?,
        ("u", rest) => rest.strip_prefix('{')?.split_once('}')?,
        _ => return None,
    };
    Some((char::from_u32(u32::from_str_radix(digits, 16).ok()?)?, rest))
}

fn is_printable(c: char) -> bool {
    !c.is_control() && !is_invisible(c)
}

/// Unicode's default ignorable code points, the annotation marks, and two separators that break lines in some log viewers.
pub(super) const fn is_invisible(c: char) -> bool {
    matches!(c, '\u{ad}' | '\u{34f}' | '\u{61c}' | '\u{115f}'..='\u{1160}' | '\u{17b4}'..='\u{17b5}' | '\u{180b}'..='\u{180f}')
        || matches!(c, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{3164}')
        || matches!(c, '\u{fe00}'..='\u{fe0f}' | '\u{feff}' | '\u{ffa0}' | '\u{fff0}'..='\u{fffb}')
        || matches!(c, '\u{1bca0}'..='\u{1bca3}' | '\u{1d173}'..='\u{1d17a}' | '\u{e0000}'..='\u{e0fff}')
}

/// The display width of `text`.
pub(crate) fn width(text: &str) -> usize {
    text.width()
}

/// Truncates `text` to `columns`, with an ellipsis at the end.
pub(crate) fn truncate(text: &str, columns: usize) -> Cow<'_, str> {
    if width(text) <= columns {
        return Cow::Borrowed(text);
    }
    if columns == 0 {
        return Cow::Borrowed("");
    }
    Cow::Owned(format!("{}{ELLIPSIS}", head(text, columns - 1).trim_end()))
}

/// Truncates `text` in the middle, because the pods of a workload differ in their suffix.
pub(crate) fn truncate_middle(text: &str, columns: usize) -> Cow<'_, str> {
    if width(text) <= columns {
        return Cow::Borrowed(text);
    }
    if columns < 3 {
        return truncate(text, columns);
    }
    let head_width = (columns - 1) / 2;
    Cow::Owned(format!("{}{ELLIPSIS}{}", head(text, head_width), tail(text, columns - 1 - head_width)))
}

/// Word-wraps `text` into at most `max_lines` lines of `columns`, truncating the last.
pub(crate) fn wrap(text: &str, columns: usize, max_lines: usize) -> Vec<Cow<'_, str>> {
    let mut lines = Vec::new();
    let mut rest = text;
    while lines.len() + 1 < max_lines && columns > 0 && width(rest) > columns {
        let fitting = head(rest, columns);
        // Only a word that is longer than a line is broken.
        let end = match fitting.rfind(' ') {
            _ if rest[fitting.len()..].starts_with(' ') => fitting.len(),
            Some(space) if space > 0 => space,
            Some(_) | None => fitting.len(),
        };
        if end == 0 {
            break;
        }
        lines.push(Cow::Borrowed(rest[..end].trim_end()));
        rest = rest[end..].trim_start();
    }
    lines.push(truncate(rest, columns));
    lines
}

/// Word-wraps each line to `columns`. Indented lines are meant to be copied and are left intact.
pub(crate) fn wrap_paragraphs(text: &str, columns: usize) -> String {
    let line = |line: &str| if line.starts_with(' ') { line.to_owned() } else { wrap_hanging(line, columns) };
    text.split('\n').map(line).collect::<Vec<_>>().join("\n")
}

/// The maximum column at which the value of a `label  value` line starts.
const MAX_VALUE_COLUMN: usize = 16;

/// Word-wraps one line of prose, with continuation lines indented to `value_column`. Long words are never broken, since
/// a terminal's own wrapping keeps them copyable. A line with a command is a `Line`.
pub(crate) fn wrap_hanging(line: &str, columns: usize) -> String {
    wrap_around(line, &[], value_column(line), columns)
}

/// Word-wraps a line that may be colored. It is not broken within the byte ranges of its `commands`.
pub(super) fn wrap_around(line: &str, commands: &[Range<usize>], indent: usize, columns: usize) -> String {
    let (mut out, mut used) = (String::with_capacity(line.len()), 0);
    for word in words(line, commands) {
        let word_width = visible_width(word);
        if used > indent && used + word_width > columns {
            let word = word.trim_start();
            let _ = write!(out, "\n{:indent$}{word}", "");
            used = indent + visible_width(word);
        } else {
            out.push_str(word);
            used += word_width;
        }
    }
    out
}

/// The column at which the value of a line starts: after a label that ends in two spaces, and after a symbol such as
/// `✔` with its space. 0 if the line has neither.
pub(super) fn value_column(line: &str) -> usize {
    let plain = uncolored_parts(line).collect::<String>();
    let is_value_start =
        |end: &usize| plain.is_char_boundary(*end) && plain[..*end].ends_with("  ") && !plain[*end..].starts_with(' ');
    let label_end = (1..=MAX_VALUE_COLUMN.min(plain.len())).rev().find(is_value_start).unwrap_or(0);
    let mut chars = plain[label_end..].chars();
    let has_symbol = chars.next().is_some_and(|c| !c.is_ascii()) && chars.next() == Some(' ');
    if has_symbol { label_end + 2 } else { label_end }
}

/// Splits a line into words with their leading spaces. A span in backticks counts as one word, and so does a command.
fn words<'a>(line: &'a str, commands: &[Range<usize>]) -> Vec<&'a str> {
    let (mut words, mut from, mut is_quoted, mut last) = (Vec::new(), 0, false, ' ');
    for (at, c) in line.char_indices() {
        let is_in_command = commands.iter().any(|command| command.contains(&at));
        is_quoted ^= c == '`' && !is_in_command;
        if c == ' ' && last != ' ' && !is_quoted && !is_in_command {
            words.push(&line[from..at]);
            from = at;
        }
        last = c;
    }
    words.push(&line[from..]);
    words
}

/// The display width of text that may be colored.
fn visible_width(text: &str) -> usize {
    uncolored_parts(text).map(width).sum()
}

/// The text between color sequences.
fn uncolored_parts(text: &str) -> impl Iterator<Item = &str> {
    let mut parts = text.split('\x1b');
    parts.next().into_iter().chain(parts.filter_map(|part| Some(part.split_once('m')?.1)))
}

/// Pads `text` with spaces to `columns`.
pub(crate) fn pad(text: &str, columns: usize) -> String {
    text.to_owned() + &" ".repeat(columns.saturating_sub(width(text)))
}

/// The longest prefix that fits in `columns`.
fn head(text: &str, columns: usize) -> &str {
    let mut used = 0;
    for (at, c) in text.char_indices() {
        used += c.width().unwrap_or(0);
        if used > columns {
            return &text[..at];
        }
    }
    text
}

/// The longest suffix that fits in `columns`.
fn tail(text: &str, columns: usize) -> &str {
    let mut used = 0;
    for (at, c) in text.char_indices().rev() {
        used += c.width().unwrap_or(0);
        if used > columns {
            return &text[at + c.len_utf8()..];
        }
    }
    text
}

/// A duration as kubectl prints ages (`k8s.io/apimachinery/pkg/util/duration.HumanDuration`): `12s`, `3m10s`, `2h`.
/// A negative duration, as from clock skew, is `0s`.
pub(crate) fn age(duration: SignedDuration) -> String {
    let seconds = duration.as_secs().max(0);
    let (minutes, hours, days) = (seconds / 60, seconds / 3600, seconds / 86_400);
    let two_units = |big: i64, unit: char, small: i64, small_unit: char| {
        if small == 0 { format!("{big}{unit}") } else { format!("{big}{unit}{small}{small_unit}") }
    };
    match () {
        () if seconds < 120 => format!("{seconds}s"),
        () if minutes < 10 => two_units(minutes, 'm', seconds % 60, 's'),
        () if minutes < 180 => format!("{minutes}m"),
        () if hours < 8 => two_units(hours, 'h', minutes % 60, 'm'),
        () if hours < 48 => format!("{hours}h"),
        () if days < 8 => two_units(days, 'd', hours % 24, 'h'),
        () if days < 730 => format!("{days}d"),
        () if days < 2920 => two_units(days / 365, 'y', days % 365, 'd'),
        () => format!("{}y", days / 365),
    }
}

/// The formatted time from `since` to `now`.
pub(crate) fn age_at(since: Timestamp, now: Timestamp) -> String {
    age(now.duration_since(since))
}

/// RFC 3339, UTC, whole seconds.
pub(crate) fn time(at: Timestamp) -> String {
    // Truncate rather than round, so that a timestamp is never in the future.
    let whole = Timestamp::from_second(at.as_second()).unwrap_or(at);
    format!("{whole:.0}")
}

/// `1 pod`, `2 pods`.
pub(crate) fn plural(count: usize, noun: &str) -> String {
    if count == 1 { format!("1 {noun}") } else { format!("{count} {noun}s") }
}

/// The first `limit` of `names`, separated by commas, and how many more there are.
pub(crate) fn list<'a>(names: impl IntoIterator<Item = &'a str>, limit: usize) -> String {
    name_list(names.into_iter().map(sanitize), limit)
}

/// Joins the texts into lines of at most `room` columns. Only a text that is too long for a line is split.
pub(crate) fn pack(texts: &[String], room: usize) -> Vec<String> {
    let mut lines = Vec::<String>::new();
    for next in texts {
        match lines.last_mut() {
            Some(line) if width(line) + 2 + width(next) <= room => line.extend([", ", next]),
            Some(_) | None => lines.extend(wrap(next, room, usize::MAX).into_iter().map(String::from)),
        }
    }
    lines
}

/// One line of a plain log. `message` must be sanitized; it is truncated, since cluster and hook messages are
/// unbounded.
pub(crate) fn log_line(at: Timestamp, keyword: &str, message: &str) -> String {
    const MAX_MESSAGE_WIDTH: usize = 1000;
    format!("{} {keyword:<8} {}\n", time(at), truncate(message, MAX_MESSAGE_WIDTH))
}

/// Quotes a word for the platform's shell if needed.
pub(crate) fn shell_quote(word: &str) -> String {
    Shell::NATIVE.quote(word)
}

/// A branch as the refspec of `git push`, `pull` or `fetch`. A leading `+` would force the update of another branch.
pub(crate) fn refspec_word(branch: &str) -> String {
    shell_quote(&full_if_ambiguous(branch))
}

pub(crate) fn full_if_ambiguous(branch: &str) -> String {
    if branch.starts_with(['+', '-']) { format!("refs/heads/{branch}") } else { branch.to_owned() }
}

/// `a, b and c`.
pub(crate) fn join_with_and(parts: &[String]) -> String {
    match parts {
        [leading @ .., last] if !leading.is_empty() => format!("{} and {last}", leading.join(", ")),
        _ => parts.concat(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case("plain text, ünïcode ✔", "plain text, ünïcode ✔")]
    #[case("red \x1b[31m", "red \\x1b[31m")]
    #[case("a\r\nb\tc", "a\\r\\nb c")]
    #[case("bell\x07 del\x7f csi\u{9b}31m", "bell\\x07 del\\x7f csi\\x9b31m")]
    #[case("ab\u{202e}dc", "ab\\u{202e}dc")]
    #[case("iso\u{2066}x\u{2069}", "iso\\u{2066}x\\u{2069}")]
    #[case("zero\u{200b}width\u{feff}", "zero\\u{200b}width\\u{feff}")]
    #[case("soft\u{ad} sep\u{2028}", "soft\\xad sep\\u{2028}")]
    #[case("z\u{301} น้ำ कुछ", "z\u{301} น้ำ कुछ")]
    #[case("tag\u{e0041}", "tag\\u{e0041}")]
    fn cluster_text_cannot_reach_the_terminal(#[case] text: &str, #[case] want: &str) {
        assert_eq!(sanitize(text), want);
    }

    #[test]
    fn sentences_break_between_words_and_commands_do_not() {
        let text = "The three pods shall leave.\n\n    kubectl kapr evict deployment/web\n\nGo on?\n";
        let want = "The three pods\nshall leave.\n\n    kubectl kapr evict deployment/web\n\nGo on?\n";
        assert_eq!(wrap_paragraphs(text, 15), want);
        assert_eq!(wrap_paragraphs(text, usize::MAX), text);
    }

    #[rstest]
    #[case::words(
        "error: the window is too short (--collection-lag)",
        "error: the window is\ntoo short\n(--collection-lag)"
    )]
    #[case::in_backticks("then `kubectl kapr check` tells", "then\n`kubectl kapr check`\ntells")]
    #[case::a_field("  pods       one two three", "  pods       one two\n             three")]
    #[case::colors("\x1b[1mone two three four\x1b[0m five", "\x1b[1mone two three four\x1b[0m\nfive")]
    #[case::a_long_word("  abcdefghijklmnopqrstuvwxyz", "  abcdefghijklmnopqrstuvwxyz")]
    fn lines_are_wrapped_between_words(#[case] line: &str, #[case] want: &str) {
        assert_eq!(wrap_hanging(line, 20), want);
        assert_eq!(wrap_hanging(line, usize::MAX), line);
    }

    #[rstest]
    #[case(0, "0s")]
    #[case(-5, "0s")]
    #[case(119, "119s")]
    #[case(120, "2m")]
    #[case(190, "3m10s")]
    #[case(600, "10m")]
    #[case(10_800, "3h")]
    #[case(11_220, "3h7m")]
    #[case(28_800, "8h")]
    #[case(172_800, "2d")]
    #[case(176_400, "2d1h")]
    #[case(864_000, "10d")]
    #[case(63_072_000, "2y")]
    #[case(64_000_000, "2y10d")]
    #[case(315_360_000, "10y")]
    fn ages_as_kubectl_prints_them(#[case] seconds: i64, #[case] want: &str) {
        assert_eq!(age(SignedDuration::from_secs(seconds)), want);
    }

    #[rstest]
    #[case("payments-7d4b9c6f5-abcde", 24, "payments-7d4b9c6f5-abcde")]
    #[case("payments-7d4b9c6f5-abcde", 13, "paymen…-abcde")]
    #[case("payments", 1, "…")]
    #[case("日本語日本語", 7, "日…語")]
    fn the_middle_is_cut(#[case] text: &str, #[case] columns: usize, #[case] want: &str) {
        assert_eq!(truncate_middle(text, columns), want);
    }

    #[test]
    fn long_text_is_broken_between_words_and_then_cut() {
        assert_eq!(wrap("one two three four", 9, 2), ["one two", "three fo…"]);
        assert_eq!(wrap("to deployment/web", 15, 2), ["to", "deployment/web"]);
        assert_eq!(wrap("one two", 7, 2), ["one two"]);
        assert_eq!(wrap("abcdefghijkl m", 5, 3), ["abcde", "fghij", "kl m"]);
    }

    #[test]
    fn times_are_cut_to_the_second() {
        assert_eq!(time("2026-03-01T10:00:00.999Z".parse().unwrap()), "2026-03-01T10:00:00Z");
    }

    #[rstest]
    #[case("arn:aws:eks:eu-west-1:1:cluster/prod", "arn:aws:eks:eu-west-1:1:cluster/prod")]
    #[case("--url=http://prometheus:9090", "--url=http://prometheus:9090")]
    #[case("requests.cpu=250m", "requests.cpu=250m")]
    #[case("app=web", "app=web")]
    #[case("--header=key=YQ==", "--header=key=YQ==")]
    #[case("--header=a=b c", "'--header=a=b c'")]
    #[case("--names=pod=a,container=b", "'--names=pod=a,container=b'")]
    #[case("", "''")]
    #[case("my cluster", "'my cluster'")]
    #[case("a'; rm -r x", r#""a'; rm -r x""#)]
    fn words_are_quoted_for_the_shell(#[case] word: &str, #[case] expected: &str) {
        assert_eq!(Shell::Posix.quote(word), expected);
    }

    #[test]
    fn a_long_list_counts_the_omitted_names() {
        assert_eq!(list(["a", "b", "c", "d"], 2), "a, b and 2 more");
        assert_eq!(list(["a", "b"], 2), "a, b");
    }

    proptest! {
        #[test]
        fn never_wider_than_asked(text in ".{0,60}", columns in 0usize..40) {
            let safe = sanitize(&text);
            prop_assert!(width(&truncate(&safe, columns)) <= columns);
            prop_assert!(width(&truncate_middle(&safe, columns)) <= columns);
            prop_assert!(wrap(&safe, columns, 3).iter().all(|line| width(line) <= columns));
        }

        #[test]
        fn sanitized_text_has_no_control_character(text in "\\PC{0,10}[\\x00-\\x1f\\u{7f}-\\u{9f}\\u{200b}-\\u{200f}\\u{202a}-\\u{202e}]{0,5}") {
            let safe = sanitize(&text);
            let is_format = |c| matches!(c, '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}');
            prop_assert!(!safe.chars().any(|c| c.is_control() || is_format(c)));
        }
    }
}
