//! Parsing of a container's command and shell scripts into words. `shlex` handles quoting, escapes and comments. This
//! module adds only what is needed to find a runtime's options: command separators and variables. Anything else becomes
//! an [`UnknownSource::Unparsed`] marker.

use std::collections::BTreeMap;

use serde_json::Value;

use super::UnknownSource;
use super::environment::{expand, text};
use crate::core::base::json::items;

/// Programs that run the argument of `-c` as a script.
const SHELLS: [&str; 8] = ["sh", "bash", "ash", "dash", "zsh", "ksh", "su", "runuser"];
/// Words that can precede a command and its variable assignments.
const PREFIXES: [&str; 12] =
    ["env", "exec", "export", "nohup", "if", "then", "elif", "else", "while", "until", "do", "{"];
/// Programs that mention a runtime without starting it.
const MENTION_ONLY: [&str; 6] = ["echo", "printf", "which", "type", "test", "["];
const SEPARATORS: [char; 6] = [';', '&', '|', '\n', '(', ')'];
/// A longer script or expanded word is treated as unparsed.
const MAX_LENGTH: usize = 32 << 10;
const MAX_SHELL_DEPTH: usize = 4;

/// Environment variables by name.
pub(super) type Variables = BTreeMap<String, String>;

#[derive(Debug)]
pub(super) struct Command {
    pub words: Vec<String>,
    pub environment: Variables,
}

/// The commands that the container runs. There is always at least one, possibly without words, to carry the
/// environment.
pub(super) fn commands(container: &Value, environment: &Variables) -> Vec<Command> {
    let words = items(&container["command"]).chain(items(&container["args"]));
    let words = words.map(|word| expand(text(word), environment)).collect();
    let mut commands = resolve(Command::new(words, environment), 0);
    if commands.is_empty() {
        commands.push(Command::new(Vec::new(), environment));
    }
    commands
}

/// The last component of a path.
pub(super) fn program(word: &str) -> &str {
    word.rsplit('/').next().unwrap_or(word)
}

/// The options in a variable such as `JAVA_TOOL_OPTIONS`.
pub(super) fn split(text: &str) -> Vec<String> {
    shlex::split(text).unwrap_or_else(|| vec![unparsed_marker()])
}

fn unparsed_marker() -> String {
    UnknownSource::Unparsed.marker().to_string()
}

impl Command {
    /// Moves leading assignments from the words into the environment.
    fn new(words: Vec<String>, environment: &Variables) -> Self {
        let (mut words, mut environment) = (words.into_iter().peekable(), environment.clone());
        while let Some(word) = words.next_if(|word| PREFIXES.contains(&program(word)) || assignment(word).is_some()) {
            environment.extend(assignment(&word).map(|(name, value)| (name.to_owned(), value.to_owned())));
        }
        Self { words: words.collect(), environment }
    }

    /// The script that the command passes to a shell.
    fn script(&self) -> Option<String> {
        if self.words.first()? == "eval" {
            return Some(self.words[1..].join(" "));
        }
        let shell = self.words.iter().position(|word| SHELLS.contains(&program(word)))?;
        let is_script_flag = |word: &String| word.starts_with('-') && !word.starts_with("--") && word.contains('c');
        let mut rest = self.words[shell..].iter().skip_while(|word| !is_script_flag(word));
        // `pipefail` is the value of `-o`, not the script.
        rest.find(|word| !word.starts_with('-') && *word != "pipefail").cloned()
    }
}

/// Replaces a shell invocation with the commands of its script.
fn resolve(command: Command, depth: usize) -> Vec<Command> {
    let Some(script) = command.script() else { return vec![command] };
    let mut environment = command.environment;
    let statements = (depth < MAX_SHELL_DEPTH && script.len() <= MAX_LENGTH).then(|| statements(&script)).flatten();
    let Some(statements) = statements else { return mentioned_runtimes(&script, &environment) };
    let (mut commands, mut open_blocks) = (Vec::new(), 0_usize);
    for Statement { words, follows_or } in statements {
        match words.iter().map(String::as_str).find(|word| !["then", "else", "do"].contains(word)) {
            Some("if" | "case" | "for" | "while" | "until") => open_blocks += 1,
            Some("fi" | "esac" | "done") => open_blocks = open_blocks.saturating_sub(1),
            _ => {}
        }
        let words = words.iter().flat_map(|word| expand_word(word, &environment)).collect();
        let command = Command::new(words, &environment);
        match command.words.first() {
            Some(first) if MENTION_ONLY.contains(&program(first)) => {}
            Some(_) => commands.extend(resolve(command, depth + 1)),
            // Without words, the statement only assigns variables. A conditional assignment leaves the value unknown.
            None if open_blocks > 0 || follows_or => {
                for (name, value) in command.environment {
                    if environment.get(&name) != Some(&value) {
                        environment.insert(name, unparsed_marker());
                    }
                }
            }
            None => environment = command.environment,
        }
    }
    commands
}

/// The fallback for a script that cannot be parsed: a command with unknown options for each runtime that it mentions.
fn mentioned_runtimes(script: &str, environment: &Variables) -> Vec<Command> {
    let words = script.split(|c: char| !c.is_ascii_alphanumeric()).map(str::to_ascii_lowercase).collect::<Vec<_>>();
    let runtimes = ["java", "node"].into_iter().filter(|runtime| words.iter().any(|word| word == runtime));
    runtimes.map(|runtime| Command::new(vec![runtime.to_owned(), unparsed_marker()], environment)).collect()
}

struct Statement {
    words: Vec<String>,
    /// It runs only if the previous statement failed (`||`).
    follows_or: bool,
}

/// Splits a script at separators that are not quoted, escaped or commented out. `None` if it cannot be parsed.
fn statements(script: &str) -> Option<Vec<Statement>> {
    let script = mask_substitutions(script) + "\n";
    let (mut statements, mut start) = (Vec::new(), 0);
    for (end, separator) in script.match_indices(SEPARATORS) {
        let text = &script[start..end];
        // Splitting fails if the separator is quoted or escaped.
        let Some(mut words) = shlex::split(text) else { continue };
        // Inside a comment, an appended word does not change the word count.
        let is_in_comment = || shlex::split(&format!("{text} x")).is_some_and(|extended| extended.len() == words.len());
        if separator != "\n" && is_in_comment() {
            continue;
        }
        // A line continuation between two words yields an empty word.
        words.retain(|word| !word.is_empty());
        statements.push(Statement { words, follows_or: script[..start].ends_with("||") });
        start = end + 1;
    }
    (start == script.len()).then_some(statements)
}

/// Replaces each command substitution that ends on its line with a marker.
fn mask_substitutions(script: &str) -> String {
    let (mut masked, mut rest) = (String::new(), script);
    while let Some(start) = rest.find(['`', '$']) {
        masked.push_str(&rest[..start]);
        let (opener, tail) = rest[start..].split_at(1);
        let line = tail.lines().next().unwrap_or_default();
        let mut depth = 0;
        let closes = |c: char| {
            depth += i32::from(c == '(') - i32::from(c == ')');
            depth == 0
        };
        let end = if opener == "`" { line.find('`') } else { line.find(closes).filter(|_| line.starts_with('(')) };
        masked.push_str(&end.map_or_else(|| opener.to_owned(), |_| unparsed_marker()));
        rest = end.map_or(tail, |end| &tail[end + 1..]);
    }
    masked + rest
}

fn is_variable_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

fn assignment(word: &str) -> Option<(&str, &str)> {
    word.split_once('=').filter(|(name, _)| is_variable_name(name))
}

/// Expands `$NAME`, `${NAME}` and `${NAME:-DEFAULT}`. A variable that the pod does not set is unknown, because the
/// image may set it.
fn expand_word(word: &str, environment: &Variables) -> Vec<String> {
    let (mut expanded, mut rest, unknown) = (String::new(), word, unparsed_marker());
    while let Some((before, tail)) = rest.split_once('$') {
        let braced = tail.strip_prefix('{').and_then(|inner| inner.split_once('}'));
        let (inner, after) = braced.unwrap_or_else(|| {
            tail.split_at(tail.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(tail.len()))
        });
        let (name, default) = inner.split_once('-').unwrap_or((inner, &unknown));
        let (name, empty_is_unset) = (name.trim_end_matches(':'), name.ends_with(':'));
        let value = environment.get(name).filter(|value| !(empty_is_unset && value.is_empty()));
        let default = if is_variable_name(name) && !default.contains('$') { default } else { &unknown };
        expanded.extend([before, value.map_or(default, String::as_str)]);
        if expanded.len() > MAX_LENGTH {
            return vec![unknown];
        }
        rest = after;
    }
    expanded.push_str(rest);
    // Quotes are gone at this point, so only a word that begins with a variable is split into fields.
    if word.starts_with('$') { expanded.split_whitespace().map(str::to_owned).collect() } else { vec![expanded] }
}
