//! The lines of a script or configuration as words, with the variables that the file defines replaced by their values.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use super::kind::Kind;
use super::output_syntax::separate_redirections;
use super::paths::Reference;
use super::shell;
use super::variables::{definition, expand};
use crate::repository::files::{base_name, folder, join};
use crate::repository::memo::Memo;

/// Stands for a variable with an unknown value.
pub(super) const VARIABLE: char = '\u{1}';

/// Stands for a variable by which the caller appears to choose the environment.
pub(super) const PARAMETER: char = '\u{2}';

/// The most values that are kept for one variable.
const MAX_VALUES: usize = 256;

/// A longer line is minified code or data. Only its pieces that name a path are read, and its variables are not.
pub(super) const MAX_LINE_BYTES: usize = 8192;

/// The most words in a piece of such a line.
const PIECE_WORDS: usize = 64;

/// A longer value of a variable is neither a path nor a command.
const MAX_VALUE_BYTES: usize = 1024;

#[derive(Debug)]
#[expect(clippy::struct_field_names, reason = "the other fields describe this text")]
pub(super) struct Text {
    pub file: String,
    pub kind: Kind,
    pub text: String,
    /// The file has a deploy command, or is named after one.
    pub mentions_deploying: bool,
    parsed: OnceLock<Parsed>,
    /// By line. Every edit of every workload searches them again.
    statements: OnceLock<Vec<OnceLock<Vec<Arc<Statement>>>>>,
    /// The lines that may refer to a path without its name, as through a variable or a glob.
    indirect_lines: OnceLock<Vec<usize>>,
    /// The lines that contain each name. The paths of a repository share most of their names.
    naming_lines: Memo<String, Vec<usize>>,
}

#[derive(Debug, Default)]
struct Parsed {
    /// A continued line is joined to its first one, and leaves an empty line. So does a comment.
    lines: Vec<String>,
    variables: BTreeMap<String, Vec<String>>,
    /// The directories that relative paths may start from.
    directories: BTreeSet<String>,
}

/// One command, for one value of each variable.
#[derive(Debug)]
pub(super) struct Statement {
    /// Starts at 0.
    pub line: usize,
    pub words: Vec<String>,
    /// The words that are the same for all values of the variables.
    pub fixed_words: Arc<BTreeSet<String>>,
    /// The position of the word `helm`.
    pub helm: Option<usize>,
    /// The position of the word `find`.
    pub find: Option<usize>,
    references: OnceLock<Vec<Reference>>,
}

impl Statement {
    pub(super) fn new(line: usize, words: Vec<String>, fixed_words: Arc<BTreeSet<String>>) -> Self {
        let helm = words.iter().position(|word| word == "helm");
        let find = words.iter().position(|word| word == "find");
        Self { line, words, fixed_words, helm, find, references: OnceLock::new() }
    }

    /// Its words that are paths. `text` is the one that has it.
    pub(super) fn references(&self, text: &Text) -> &[Reference] {
        self.references
            .get_or_init(|| (0..self.words.len()).filter_map(|index| Reference::at(text, self, index)).collect())
    }
}

fn is_separator(word: &str) -> bool {
    ["&&", "||", ";"].contains(&word)
}

impl Text {
    pub(super) fn new(file: &str, kind: Kind, text: &str) -> Self {
        let mentions_deploying = kind == Kind::DeployTool
            || ["deploy", "release", "cluster"].iter().any(|word| base_name(file).contains(word))
            || kind != Kind::Manifest
                && ["kubectl", "helm ", "kustomize", "kubernetes", "deploy ", "cluster", "namespace"]
                    .iter()
                    .any(|word| text.contains(word));
        let is_for_windows = matches!(file.rsplit('.').next(), Some("ps1" | "bat" | "cmd"));
        let text = if is_for_windows {
            text.replace('\\', "/").replace(" `\r\n", " \\\n").replace(" `\n", " \\\n")
        } else {
            text.to_owned()
        };
        Self {
            file: file.to_owned(),
            kind,
            text,
            mentions_deploying,
            parsed: OnceLock::new(),
            statements: OnceLock::new(),
            indirect_lines: OnceLock::new(),
            naming_lines: Memo::default(),
        }
    }

    pub(super) fn lines(&self) -> &[String] {
        &self.parsed().lines
    }

    pub(super) fn directories(&self) -> &BTreeSet<String> {
        &self.parsed().directories
    }

    /// A path without the directory that a workflow checks the repository out into.
    pub(super) fn below_checkout<'a>(&self, path: &'a str) -> Option<&'a str> {
        let (first, rest) = path.trim_start_matches("./").split_once('/')?;
        let is_named = self.parsed().variables.get("path")?.iter().any(|name| name.trim_start_matches("./") == first);
        (is_named && self.text.contains("actions/checkout")).then_some(rest)
    }

    pub(super) fn is_makefile(&self) -> bool {
        let name = base_name(&self.file).to_lowercase();
        name.contains("makefile") || name.rsplit('.').next() == Some("mk")
    }

    /// Whether variables are written without a `$`.
    fn is_program(&self) -> bool {
        let interpreter = self.text.lines().next().filter(|line| line.starts_with("#!")).unwrap_or_default();
        matches!(self.file.rsplit('.').next(), Some("py" | "rb" | "js" | "mjs" | "cjs" | "ts" | "go"))
            || ["python", "node", "ruby"].iter().any(|name| interpreter.contains(name))
    }

    /// The statements that may refer to a path with one of the `names`.
    pub(super) fn statements(&self, names: &BTreeSet<&str>) -> Vec<Arc<Statement>> {
        let has_name = |text: &str| names.iter().any(|name| text.contains(name));
        let mut lines = names.iter().flat_map(|name| self.lines_naming(name)).collect::<Vec<_>>();
        lines.extend(self.indirect_lines());
        lines.sort_unstable();
        lines.dedup();

        let mut statements = Vec::new();
        for line in lines {
            let text = &self.lines()[line];
            if text.len() > MAX_LINE_BYTES {
                let all = words(text);
                let pieces = all.split(|word| is_separator(word)).flat_map(|command| command.chunks(PIECE_WORDS));
                for piece in pieces.filter(|piece| piece.iter().any(|word| has_name(word))) {
                    let fixed_words = Arc::new(piece.iter().cloned().collect());
                    statements.push(Arc::new(Statement::new(line, piece.to_vec(), fixed_words)));
                }
                continue;
            }
            statements.extend_from_slice(self.statements_at(line));
        }
        // Fleet deploys the directory of its file.
        if base_name(&self.file).starts_with("fleet.y") {
            let words = ["path:", "./"].map(str::to_owned);
            statements.push(Arc::new(Statement::new(0, words.to_vec(), Arc::new(words.into()))));
        }
        statements
    }

    fn lines_naming(&self, name: &str) -> Vec<usize> {
        self.naming_lines.get_or_compute(name.to_owned(), || {
            let lines = if self.text.contains(name) { self.lines() } else { &[] };
            (0..lines.len()).filter(|line| lines[*line].contains(name)).collect()
        })
    }

    fn indirect_lines(&self) -> &[usize] {
        self.indirect_lines.get_or_init(|| {
            let lines = if matches!(self.kind, Kind::Script | Kind::DeployTool) { self.lines() } else { &[] };
            let is_program = self.is_program();
            let short = (0..lines.len()).filter(|line| lines[*line].len() <= MAX_LINE_BYTES);
            short.filter(|line| is_program || lines[*line].contains(['$', '{', '*', '.'])).collect()
        })
    }

    fn statements_at(&self, line: usize) -> &[Arc<Statement>] {
        let known = self.statements.get_or_init(|| self.lines().iter().map(|_| OnceLock::new()).collect());
        known[line].get_or_init(|| self.statements_of_line(line, &self.lines()[line]))
    }

    fn statements_of_line(&self, line: usize, text: &str) -> Vec<Arc<Statement>> {
        let mut statements = Vec::new();
        for text in [text].into_iter().chain(shell::substituted_commands(text)) {
            let all = self.expand(text).iter().map(|text| words(text)).collect::<Vec<_>>();
            let sets = all.iter().map(|words| words.iter().collect::<BTreeSet<_>>());
            let fixed_words = sets.reduce(|left, right| &left & &right).unwrap_or_default();
            let fixed_words = Arc::new(fixed_words.into_iter().cloned().collect::<BTreeSet<_>>());

            let mut seen = BTreeSet::new();
            let commands = all.iter().flat_map(|words| words.split(|word| is_separator(word)));
            let commands = commands.filter(|words| seen.insert(*words));
            statements
                .extend(commands.map(|words| Arc::new(Statement::new(line, words.to_vec(), fixed_words.clone()))));
        }
        statements
    }

    /// The line once for each combination of the values of its variables.
    pub(super) fn expand(&self, line: &str) -> Vec<String> {
        expand(line, &self.parsed().variables, self.is_program())
    }

    /// The lines that contain a line, by their indentation, innermost first. A `[section]` contains the lines below it.
    pub(super) fn headings(&self, line: usize) -> Vec<usize> {
        let (lines, mut headings) = (self.lines(), Vec::new());
        let mut depth = lines.get(line).map_or(0, |line| indent(line));
        for (index, text) in lines[..line].iter().enumerate().rev().filter(|(_, text)| !text.trim().is_empty()) {
            let is_section = text.starts_with('[') && self.kind != Kind::Script;
            if indent(text) < depth || is_section {
                headings.push(index);
                depth = indent(text);
            }
            if is_section {
                break;
            }
        }
        headings
    }

    /// The line, its headings, and the other fields of the maps that those are in, innermost first.
    pub(super) fn surroundings(&self, line: usize) -> Vec<usize> {
        let (lines, mut found) = (self.lines(), Vec::new());
        let starts_item = |index: usize| lines[index].trim_start().starts_with("- ") || lines[index].starts_with('[');
        for own in [line].into_iter().chain(self.headings(line)).filter(|own| *own < lines.len()) {
            let depth = indent(&lines[own]);
            let is_inside = |index: &usize| lines[*index].trim().is_empty() || indent(&lines[*index]) >= depth;
            let is_field = |index: &usize| !lines[*index].trim().is_empty() && indent(&lines[*index]) == depth;
            for index in (0..=own).rev().take_while(is_inside).filter(is_field) {
                found.push(index);
                if starts_item(index) {
                    break;
                }
            }
            found.extend(
                (own + 1..lines.len()).take_while(is_inside).filter(is_field).take_while(|index| !starts_item(*index)),
            );
        }
        found
    }

    fn parsed(&self) -> &Parsed {
        self.parsed.get_or_init(|| {
            let mut parsed = Parsed { lines: logical_lines(&self.text, self.is_makefile()), ..Parsed::default() };
            for index in (0..parsed.lines.len()).filter(|index| parsed.lines[*index].len() <= MAX_LINE_BYTES) {
                if let Some((name, values)) = definition(&parsed.lines[index..], self.is_makefile()) {
                    let known = parsed.variables.entry(name).or_default();
                    let is_new = |value: &String| value.len() <= MAX_VALUE_BYTES && !known.contains(value);
                    known.extend(values.into_iter().filter(is_new).collect::<Vec<_>>());
                    known.truncate(MAX_VALUES);
                }
            }
            let starts = ["", folder(&self.file)];
            parsed.directories.extend(starts.map(str::to_owned));
            let mut previous = String::new();
            let changes_directory =
                |line: &&String| line.contains("cd ") || line.contains("dir") || line.contains("pushd");
            for line in
                parsed.lines.iter().filter(changes_directory).flat_map(|line| expand(line, &parsed.variables, false))
            {
                let words = words(&line);
                let targets =
                    words.windows(2).filter(|pair| ["cd", "pushd", "working-directory:", "dir:"].contains(&&*pair[0]));
                let paths = targets.map(|pair| pair[1].trim_start_matches([VARIABLE, '/']));
                for path in paths {
                    parsed.directories.extend(starts.iter().filter_map(|start| join(start, path)));
                    // It may also be relative to the previous one.
                    parsed.directories.extend(join(&previous, path));
                    previous = join("", path).unwrap_or_default();
                }
            }
            parsed
        })
    }
}

/// The column of a line's content. The dash of a list item counts as indentation.
pub(super) fn indent(line: &str) -> usize {
    let content = line.trim_start();
    line.len() - content.strip_prefix("- ").unwrap_or(content).len()
}

fn logical_lines(text: &str, is_makefile: bool) -> Vec<String> {
    let (mut lines, mut first, mut rule) = (Vec::<String>::new(), 0_usize, [""; 2]);
    for line in text.lines() {
        let content = line.trim_start().trim_start_matches('@');
        let is_comment = content.starts_with('#') || content.starts_with("//");
        let mut line = if is_comment { "" } else { line.split(" # ").next().unwrap_or_default().trim_end() }.to_owned();
        if is_makefile && line.starts_with('\t') {
            line =
                line.replace("$@", rule[0]).replace("$<", rule[1]).replace("$$", "$").replace("$*", "$(ENVIRONMENT)");
        } else if let Some((target, sources)) = content.split_once(':').filter(|_| is_makefile && !is_comment) {
            rule = [target, sources.split_whitespace().next().unwrap_or_default()];
        }
        let is_flag =
            content.starts_with('-') && !content.starts_with("- ") && !content.starts_with("---") && !is_makefile;
        // The arguments of a call, one or more on each line.
        let is_argument = |open: &str| {
            content.starts_with(['"', '\''])
                && open.ends_with(['[', ','])
                && open.len() <= MAX_VALUE_BYTES
                && open.rfind('(') > open.rfind([')', ']', '{'])
        };
        match lines.get_mut(first) {
            Some(open)
                if open.ends_with(['\\', '|', '(']) && !open.ends_with(": |") && !open.ends_with("- |")
                    || is_flag
                    || is_argument(open) =>
            {
                open.truncate(open.trim_end_matches('\\').len());
                open.extend([" ", line.trim_start()]);
                lines.push(String::new());
            }
            _ => {
                first = lines.len();
                lines.push(line);
            }
        }
    }
    lines
}

/// The words of a line, without quotes and brackets. Redirections and command separators are words of their own.
pub(super) fn words(line: &str) -> Vec<String> {
    // Programs build paths from parts.
    let below_variable = format!(" {VARIABLE}/");
    let mut line = line.replace("\" / \"", "/").replace("' / '", "/").replace(" / \"", &below_variable);
    if line.contains("join(") || line.contains("Join(") {
        line = line.replace("\", \"", "/").replace("', '", "/").replace(", \"", &below_variable);
    }
    let line = separate_redirections(&line.replace(['"', '\''], ""));
    let line = shell::expand_braces(line).replace(" -Rf ", " -R -f ");
    // With any other value, such as `none` or a variable, the command may deploy.
    let line = ["client", "server", "true"]
        .iter()
        .fold(line, |line, mode| line.replace(&format!("--dry-run={mode}"), "--dry-run"));
    let line = line.replace("--dry-run=", "--dry-run-mode=");
    let line = line.replace(';', " ; ").replace("&&", " && ").replace("||", " ; ").replace('|', " | ");
    let words = line.split(|next: char| next.is_whitespace() || "=,()[]{}`<".contains(next));
    words.map(|word| word.trim_start_matches('@')).filter(|word| !word.is_empty()).map(str::to_owned).collect()
}
