//! The tracked paths that a word of a statement may stand for.

use std::sync::OnceLock;

use super::action::{Action, action};
use super::kind::Kind;
use super::listing::{found_below, has_exclusions};
use super::statement::{PARAMETER, Statement, Text, VARIABLE};
use crate::repository::files::{Files, folder, is_yaml, join};

const WILDCARDS: [char; 5] = ['*', '?', '%', VARIABLE, PARAMETER];

/// The words after which a name without a slash is a path.
const PATH_WORDS: &str = "-f -k -R --filename --kustomize --recursive --path --chart --output-dir -o build kustomize chart \
    chart: chartPath: path: dir: manifests: directory:";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Match {
    /// Only the name matches, in a directory that is unknown.
    Possible,
    Certain,
}

/// A word that is a path.
#[derive(Debug, Default)]
pub(super) struct Reference {
    /// The position in the statement.
    pub index: usize,
    /// The word stands for the same files in every environment.
    pub is_fixed: bool,
    /// The word as patterns that start at the root.
    patterns: Vec<String>,
    /// The rest of a path that starts in an unknown directory.
    suffix: Option<String>,
    /// A path that starts outside the repository, in which the work tree may be any directory.
    outer_path: Option<String>,
    /// A filter may leave out some of the files.
    is_filtered: bool,
    /// Many edited files share a directory, so each answer of [`Self::action`] is kept.
    actions: [OnceLock<Action>; 2],
}

impl Reference {
    pub(super) fn at(text: &Text, statement: &Statement, index: usize) -> Option<Self> {
        let word = statement.words[index].as_str();
        let path = word.trim_start_matches("file://").trim_end_matches(':');
        let previous = index.checked_sub(1).map_or("", |previous| statement.words[previous].as_str());
        let find = statement.find.filter(|start| *start < index && text.kind == Kind::Script);
        let found = find.map_or_default(|start| found_below(&statement.words[start..], index - start));
        let is_argument = PATH_WORDS.split_whitespace().any(|known| known == previous) && text.kind != Kind::Manifest
            || statement.helm.is_some_and(|helm| helm < index) && !previous.starts_with('-')
            || !found.is_empty()
            || text.kind == Kind::Script && may_be_directory(statement, index);
        let literal = path.trim_end_matches(".yaml").trim_end_matches(".yml").trim_end_matches(".json");
        let has_name = literal.contains(char::is_alphanumeric);
        let is_here =
            !path.contains([VARIABLE, PARAMETER]) && (is_argument || literal.contains('*') && literal != path);
        // The script's own directory, or its files.
        let own = path.strip_prefix(VARIABLE).and_then(|rest| rest.strip_prefix("/."));
        if let Some(rest) = own.filter(|rest| !has_name && is_argument && !rest.contains([VARIABLE, PARAMETER])) {
            let patterns = join(folder(&text.file), &format!(".{rest}")).into_iter().collect();
            return Some(Self { index, is_fixed: true, patterns, ..Self::default() });
        }
        // A name such as `$APP.yaml` may be any file of its directory.
        let is_any_name = !has_name && !is_here && literal != path && ["-f", "--values"].contains(&previous);
        let is_url = path.contains("://");
        if is_url && !is_yaml(path)
            || path.starts_with('-')
            || previous.ends_with("-name")
            || !(has_name || is_here || is_any_name)
        {
            return None;
        }
        let is_absolute = is_url || path.starts_with(['/', '~']);
        let is_outside = is_absolute || path.starts_with(VARIABLE);
        let is_active = matches!(text.kind, Kind::Script | Kind::DeployTool);
        if !path.contains('/') && !is_yaml(path) && !is_argument {
            return None;
        }
        let suffix = path.strip_prefix([VARIABLE, PARAMETER]).and_then(|rest| rest.strip_prefix('/'));
        let relative = suffix.filter(|_| path.starts_with(VARIABLE)).unwrap_or(path);
        let is_filtered = is_any_name || !found.is_empty() && has_exclusions(&statement.words);
        let paths = if found.is_empty() { vec![path.to_owned()] } else { found };
        let in_directories = |own: &String| {
            let own = &own[(path.len() - relative.len()).min(own.len())..];
            text.directories().iter().filter_map(|directory| join(directory, own)).collect::<Vec<_>>()
        };
        let patterns = paths.iter().filter(|_| !is_absolute).flat_map(in_directories).collect();
        let is_in_variable_directory =
            text.directories().iter().any(|directory| directory.contains([VARIABLE, PARAMETER]));
        let in_checkout = text.below_checkout(path).map(|rest| format!("{VARIABLE}/{rest}"));
        Some(Self {
            index,
            is_fixed: statement.fixed_words.contains(word)
                && !is_in_variable_directory
                && !relative.contains([VARIABLE, PARAMETER]),
            patterns,
            suffix: suffix.filter(|_| has_name).map(|suffix| suffix.trim_start_matches(['.', '/']).to_owned()),
            outer_path: paths.into_iter().next().filter(|_| is_outside && is_active).or(in_checkout),
            is_filtered,
            actions: Default::default(),
        })
    }

    /// What its statement does with a file that it names, or that is somewhere below it.
    pub(super) fn action(&self, text: &Text, statement: &Statement, is_ancestor: bool) -> Action {
        *self.actions[usize::from(is_ancestor)].get_or_init(|| action(text, statement, self.index, is_ancestor))
    }

    /// The ends of a path that starts outside the repository, longest first.
    fn tails(&self) -> impl Iterator<Item = &str> {
        let path = self.outer_path.as_deref().unwrap_or_default().trim_end_matches('/');
        path.match_indices('/').map(|(at, _)| &path[at + 1..]).filter(|tail| !tail.starts_with(WILDCARDS))
    }

    /// Whether an absolute path is `path` in a checkout, as opposed to a temporary copy or a longer tracked path.
    pub(super) fn is_in_checkout(&self, path: &str, files: &Files) -> bool {
        let is_permanent = |own: &String| !own.starts_with(VARIABLE) && !own.contains("/tmp/") && !own.contains("://");
        let is_tracked = |tail: &&str| glob(tail, path) || files.has(tail) || files.under(tail).next().is_some();
        self.outer_path.as_ref().is_some_and(is_permanent)
            && (path.contains('/') || !is_yaml(path))
            && self.tails().find(is_tracked).is_some_and(|tail| glob(tail, path))
    }

    pub(super) fn matches(&self, path: &str, is_file: bool) -> Option<Match> {
        // A path with a variable needs a literal directory to tell files apart.
        let is_literal = |name: &str| !name.contains(WILDCARDS);
        let is_specific =
            |pattern: &String| !pattern.contains([VARIABLE, PARAMETER]) || pattern.rsplit('/').skip(1).any(is_literal);
        let matching = self.patterns.iter().filter(|pattern| glob(pattern, path));
        if let Some(is_certain) = matching.map(is_specific).max() {
            return Some(if is_certain && !self.is_filtered { Match::Certain } else { Match::Possible });
        }
        if self.outer_path.is_some() && self.tails().any(|tail| glob(tail, path)) {
            return Some(Match::Possible);
        }
        let suffix = self.suffix.as_ref().filter(|suffix| is_file || suffix.contains('/'))?;
        let mut tails = path.match_indices('/').map(|(at, _)| &path[at + 1..]);
        tails.any(|tail| glob(suffix, tail)).then_some(Match::Possible)
    }

    /// The YAML files that the word may stand for.
    pub(super) fn files(&self, files: &Files) -> Vec<String> {
        let names = files.texts().map(|(file, _)| file);
        names.filter(|file| self.patterns.iter().any(|pattern| glob(pattern, file))).map(str::to_owned).collect()
    }
}

/// Whether a plain word is passed to another script, or to a command or call that takes a directory.
fn may_be_directory(statement: &Statement, index: usize) -> bool {
    let (before, word) = (&statement.words[..index], &statement.words[index]);
    let is_script = |word: &String| matches!(word.rsplit_once('.'), Some((_, "sh" | "py")));
    let takes_directory =
        |word: &String| ["cp", "rsync", "Path", "pathlib.Path", "os.listdir", "os.walk"].contains(&word.as_str());
    // As the first argument of a script, these are subcommands.
    let is_verb = ["apply", "build", "deploy", "install", "release", "test"].contains(&word.as_str());
    word.starts_with(char::is_alphanumeric)
        && !word.contains(WILDCARDS)
        && (before.iter().rev().take(5).skip(usize::from(is_verb)).any(is_script)
            || before.iter().rev().take(2).any(takes_directory))
}

/// A wildcard matches within one name, and `**` any number of directories.
fn glob(pattern: &str, path: &str) -> bool {
    // Most of the many pairs differ at once.
    if let ([first, .., last], [path_first, .., path_last]) = (pattern.as_bytes(), path.as_bytes())
        && (first.is_ascii_alphanumeric() && first != path_first || last.is_ascii_alphanumeric() && last != path_last)
    {
        return false;
    }

    if let Some((start, end)) = pattern.split_once("**/") {
        let mut starts = [0].into_iter().chain(path.match_indices('/').map(|(at, _)| at + 1));
        return starts.any(|at| {
            let (directory, rest) = path.split_at(at);
            directory.starts_with(start) && glob(&end.replace("**/", ""), rest)
        });
    }
    let names = |text| str::split(text, '/');
    names(pattern).count() == names(path).count()
        && names(pattern).zip(names(path)).all(|(left, right)| glob_name(left, right))
}

fn glob_name(pattern: &str, name: &str) -> bool {
    let Some((start, rest)) = pattern.split_once(WILDCARDS) else { return pattern == name };
    let (middle, end) = rest.rsplit_once(WILDCARDS).unwrap_or(("", rest));
    let inner = name.strip_prefix(start).and_then(|name| name.strip_suffix(end));
    inner.is_some_and(|inner| {
        middle.split(WILDCARDS).try_fold(inner, |rest, part| Some(rest.split_once(part)?.1)).is_some()
    })
}
