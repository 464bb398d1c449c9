//! An index of the paths that shell scripts write. It also covers a file that an edit would create, and one far below
//! the output directory of a generator.

mod syntax;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use regex::Regex;

use self::syntax::{Output, is_download, separate_redirections, split_at_redirection};
use crate::repository::files::{Files, Snapshot, ancestors, base_name, child, folder, is_yaml, join};

/// A larger file is data.
const MAX_BYTES: usize = 1 << 20;

static VARIABLE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\$(?:\{[^}]*\}|\([^)]*\)|\w+)").expect("the pattern is valid"));

/// The paths that the repository's scripts write, each with the command's location, such as `line 3 of Makefile`.
#[derive(Debug, Default)]
pub(crate) struct ScriptOutputs {
    /// Files and directories. `*/NAME` is a file in a computed directory.
    paths: BTreeMap<String, String>,
    /// The paths after a generator's output flag. Unlike the target of a `>`, they may be directories.
    directories: BTreeMap<String, String>,
    /// Paths with a computed part.
    patterns: Vec<(Regex, String)>,
}

impl ScriptOutputs {
    pub(crate) fn read(files: &Files) -> Self {
        let (mut paths, mut patterns) = (BTreeMap::new(), Vec::new());
        let mut directories = BTreeMap::new();
        for script in files.under("") {
            let Some(text) = &shell_text(files, script) else { continue };
            for (number, line) in text.lines().enumerate() {
                // A downloaded manifest does not count as generated: it has no source here, so a patch may override it.
                if line.trim_start().starts_with('#') || is_download(line) {
                    continue;
                }
                let outputs = output_paths(line);
                let written = outputs.iter().flat_map(|output| resolve(script, &output.path));
                let (computed, fixed) = written.partition::<Vec<_>, _>(|path| path.contains('*'));
                let written =
                    fixed.into_iter().chain(name_in_computed_directory(line, text).map(|name| child("*", name)));
                let location = || format!("line {} of {script}", number + 1);
                paths.extend(written.map(|path| (path, location())));
                for output in outputs.iter().filter(|output| output.kind.may_be_directory()) {
                    directories.extend(resolve(script, &output.path).map(|path| (path, location())));
                }
                let computed = computed.iter().filter_map(|path| computed_path_pattern(path));
                patterns.extend(computed.chain(computed_name_pattern(line)).map(|pattern| (pattern, location())));
            }
        }
        // Output to the root directory says nothing about any one file.
        directories.remove("");
        Self { paths, directories, patterns }
    }

    /// The command that appears to generate a file, by its literal path or that of a directory.
    pub(crate) fn generator_of(&self, file: &str) -> Option<String> {
        self.paths.get(file).or_else(|| ancestors(file).find_map(|path| self.directories.get(path))).cloned()
    }

    /// A command whose output path has a variable, and may stand for the file.
    pub(crate) fn possible_generator_of(&self, snapshot: Snapshot<'_>, file: &str) -> Option<String> {
        // The name alone is weak evidence, so the file must also be a stream of objects, as a renderer's output is.
        let by_name = self.paths.get(&child("*", base_name(file))).filter(|_| snapshot.documents(file).len() > 1);
        let by_pattern = || self.patterns.iter().find(|(pattern, _)| pattern.is_match(file)).map(|(_, script)| script);
        by_name.or_else(by_pattern).cloned()
    }
}

/// The paths from the root. A script may run in the root or in its own directory.
fn resolve(script: &str, path: &str) -> impl Iterator<Item = String> {
    [join("", path), join(folder(script), path)].into_iter().flatten()
}

/// `None` unless `>` is a redirection in the file.
fn shell_text(files: &Files, file: &str) -> Option<String> {
    let name = base_name(file).to_lowercase();
    let extension = name.rsplit_once('.').map(|(_, extension)| extension);
    let is_named_so = ["makefile", "justfile", "taskfile.yaml", "taskfile.yml", ".gitlab-ci.yml"].contains(&&*name)
        || matches!(extension, Some("sh" | "bash" | "mk" | "just"))
        || file.starts_with(".github/workflows/");
    let is_own_file = files.link_target(file).is_none() && files.submodule_of(file).is_none();
    if !is_own_file || !is_named_so && extension.is_some() {
        return None;
    }

    let bytes = files.contents(file).ok().filter(|bytes| bytes.len() <= MAX_BYTES)?;
    let text = String::from_utf8_lossy(&bytes).into_owned();
    let has_shell = text.lines().next().is_some_and(|first| first.starts_with("#!") && first.contains("sh"));
    (is_named_so || has_shell).then_some(text)
}

fn runs_generator(line: &str) -> bool {
    ["kustomize", "helm", "jsonnet", "gojsontoyaml", "ytt", "cue ", "tk ", "cdk8s", "envsubst", "timoni"]
        .iter()
        .any(|name| line.contains(name))
}

/// The name of the YAML file in `generator > $DIR/NAME`, or in `generator > $FILE` if the script assigns `FILE`.
/// Temporary files are ignored.
fn name_in_computed_directory<'a>(line: &'a str, script: &'a str) -> Option<&'a str> {
    let (_, target) = split_at_redirection(line).filter(|(command, _)| runs_generator(command))?;
    let variable = target.trim().trim_matches('"').strip_prefix('$')?.trim_matches(['{', '}']);
    let mut statements = script.lines().map(|statement| statement.trim_start().trim_start_matches("local "));
    let path = statements.find_map(|statement| statement.strip_prefix(variable)?.strip_prefix('=')).unwrap_or(target);
    let name = base_name(path.trim().trim_end_matches('"'));
    (is_yaml(name) && !path.to_lowercase().contains("tmp")).then_some(name)
}

/// A pattern for the paths that `generator > $NAME.patch.yaml` may write. `None` for `>>`, or if the name has no fixed
/// part besides the extension.
fn computed_name_pattern(line: &str) -> Option<Regex> {
    let converts = |command: &str| command.split_whitespace().any(|word| ["yq", "jq", "istioctl"].contains(&word));
    let (command, target) =
        split_at_redirection(line).filter(|(command, _)| runs_generator(command) || converts(command))?;
    let target = VARIABLE.replace_all(target, "*").replace(['"', '\'', ';'], "");
    let path = target.split_whitespace().next().filter(|_| !command.ends_with('>'))?.trim_start_matches("./");
    let (stem, _) = base_name(path).rsplit_once('.')?;
    if !stem.contains('*') || !stem.contains(char::is_alphabetic) {
        return None;
    }
    Regex::new(&format!("(?:^|/){}$", regex::escape(path).replace(r"\*", "[^/]+"))).ok()
}

/// A pattern for the files at or below a path in which `*` is a variable, which may hold several segments.
fn computed_path_pattern(path: &str) -> Option<Regex> {
    Regex::new(&format!("^{}(?:/|$)", regex::escape(path).replace(r"\*", ".*"))).ok()
}

struct OutputPath {
    /// A variable is written as `*`.
    path: String,
    kind: Output,
}

/// The files and directories that a command line writes: after `>`, or after an output flag of a generator.
fn output_paths(line: &str) -> Vec<OutputPath> {
    let is_generator = runs_generator(line);
    let line = separate_redirections(line).replace('=', " ");
    let tokens = line.split_whitespace().map(|token| token.trim_matches(['"', '\'', ';', ')'])).collect::<Vec<_>>();

    let outputs = tokens.windows(2).filter_map(|pair| {
        let kind = if is_generator { Output::of_generator_after(pair[0]) } else { Output::redirection_after(pair[0]) };
        Some(OutputPath { kind: kind?, path: target_path(pair[1], is_generator)? })
    });
    outputs.filter(|output| !output.path.is_empty()).collect()
}

fn target_path(word: &str, is_generator: bool) -> Option<String> {
    let Some((start, _)) = word.split_once(['$', '{', '%']) else { return Some(word.to_owned()) };
    let path = VARIABLE.replace_all(word, "*").replace(['"', '\''], "");
    let path = path.split_once(['$', '{', '%']).map_or_else(|| path.clone(), |(known, _)| format!("{known}*"));
    // Without a fixed directory, the path says nothing about any one file.
    (is_generator && !["", "."].contains(&folder(start))).then_some(path)
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case("\tkustomize build src >out/all.yaml", &["out/all.yaml"])]
    #[case("helm template web . --output-dir=rendered", &["rendered"])]
    #[case("kustomize build \"$env\" > \"out/$env.yaml\"", &["out/*.yaml"])]
    #[case("kubectl get pods -o yaml", &[])]
    #[case("echo done >> apps/web.yaml", &[])]
    #[case("echo \"checking -> apps/web.yaml\"", &[])]
    #[case("echo \"==> apps/web.yaml\"", &[])]
    fn output_paths_of_a_command(#[case] line: &str, #[case] want: &[&str]) {
        let paths = output_paths(line).into_iter().map(|output| output.path);
        assert_eq!(paths.collect::<Vec<_>>(), want);
    }
}
