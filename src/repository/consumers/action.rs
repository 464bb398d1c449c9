//! What a statement appears to do with a path.

use super::destination::has_destination;
use super::kind::Kind;
use super::output_syntax::{Output, is_download};
use super::stages::is_in;
use super::statement::{PARAMETER, Statement, Text, VARIABLE, words};
use crate::repository::files::{base_name, is_yaml};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Action {
    /// It lints, lists or prints the path, or is triggered by it.
    Checks,
    Reads,
    /// It changes something else in the file, such as an image tag, and keeps the resources.
    Amends,
    Deploys,
    Downloads,
    Writes,
    /// It creates a file whose name has a variable, as a script that sets up a new application does.
    Scaffolds,
}

/// Tools and flags that neither write nor deploy a file, wherever they are in a command.
const LINTERS: &str = "yamllint yamlfmt prettier kubeconform kubeval kube-linter kube-score kubesec conftest trivy checkov \
    polaris pluto datree helm-docs ct hashFiles --dry-run";

/// Commands and keys that do neither. As arguments they mean something else, such as the environment `test`.
const CHECK_COMMANDS: &str = "git echo printf print console.log ls cd pushd mkdir test grep rm diff kustomize -f -d -e \
    name: description: desc: working-directory: if:";

/// The subcommands of a deploy tool that do neither.
const CHECK_VERBS: &str = "lint unittest dependency dep diff delete uninstall template build kustomize";

/// Commands of a pipeline that only pass text on.
const FILTERS: &str = "cat find yq jq sed awk tr cut sort uniq head tail wc envsubst";

/// The words that may precede a command.
const PREFIXES: &str = "- ! run: cmd: command: script: if elif then else do while sudo time xargs";

/// The keys of a CI workflow that list the paths which start it.
const TRIGGERS: [&str; 6] = ["on:", "paths:", "paths-ignore:", "changes:", "filters:", "trigger:"];

/// Each tool with the subcommands that deploy.
const DEPLOY_COMMANDS: [(&str, &str); 9] = [
    ("kubectl", "apply create replace"),
    ("oc", "apply create replace process"),
    ("k", "apply create replace"),
    ("helm", "install upgrade"),
    ("helmfile", "apply sync"),
    ("argocd", "create set"),
    ("flux", "create"),
    ("skaffold", "run dev"),
    ("werf", "converge"),
];

const WRITING_CALLS: [&str; 8] =
    ["write_text", "write_bytes", "writeFile", "WriteFile", "File.write", "os.Create", "Set-Content", "Out-File"];

/// How far back the origin of a temporary file is looked for.
const MAX_LINES_TO_COPY: usize = 100;

/// `is_ancestor`: the word at `index` names a directory above that of the file.
pub(super) fn action(text: &Text, statement: &Statement, index: usize, is_ancestor: bool) -> Action {
    let words = statement.words.iter().map(String::as_str).collect::<Vec<_>>();
    let has = |list: &str| words.iter().any(|word| is_in(list, base_name(word)));
    if let Some(action) = write(text, statement.line, &words, index) {
        return action;
    }
    let line = |index: usize| text.lines().get(index).map_or("", |line| line.trim().trim_start_matches("- "));
    let is_trigger = |index| TRIGGERS.iter().any(|key| line(index).starts_with(key));
    let is_label = words.iter().find(|word| **word != "-").is_some_and(|word| is_in("name: description: desc:", word));
    if is_label
        || text.kind == Kind::Script
            && !line(statement.line).starts_with("default:")
            && text.headings(statement.line).into_iter().chain([statement.line]).any(is_trigger)
    {
        return Action::Checks;
    }
    let is_piped = words.contains(&"|");
    let is_check = words.rsplit(|word| *word == "|").take(1).any(|last| last.contains(&"--dry-run"))
        || !is_piped && has("echo printf print diff");
    let commands = commands_from(&words, index);
    let only_checks = commands.iter().any(|command| is_check_command(command))
        && commands.iter().all(|command| is_check_command(command) || is_in(FILTERS, program(command)));
    let is_deploy_word = |word: &&str| {
        let name = base_name(word).to_lowercase();
        let is_apply = name.split('.').next() == Some("apply");
        (is_apply || name.split(['-', '_', '.']).any(|part| part == "deploy")) && !name.ends_with(':')
    };
    let downstream = commands.iter().skip(1).flat_map(|command| command.iter().take(2));
    let runs_deploy_script = text.kind == Kind::Script && words[..index].iter().chain(downstream).any(is_deploy_word);
    let deploys =
        DEPLOY_COMMANDS.iter().any(|(tool, verbs)| has(tool) && has(verbs)) || runs_deploy_script && !only_checks;
    if deploys && !is_check {
        return if is_ancestor && !has("-R --recursive kapp") { Action::Checks } else { Action::Deploys };
    }
    // A step of a workflow that is configured with fields instead of a command.
    let is_deploy_step = |index| {
        let is_tool = ["deploy", "helm", "kubectl"].iter().any(|word| line(index).contains(word));
        is_tool
            && (line(index).starts_with("uses:")
                || line(index).starts_with("task:")
                || line(index).contains("builders/"))
    };
    let is_configured = match text.kind {
        Kind::DeployTool => true,
        Kind::Script => text.surroundings(statement.line).into_iter().any(is_deploy_step),
        Kind::Other => has_destination(text, statement),
        Kind::Manifest => false,
    };
    if is_configured && !is_ancestor {
        Action::Deploys
    } else if only_checks && !keeps_manifests(&words) {
        Action::Checks
    } else {
        Action::Reads
    }
}

/// Whether rendered or filtered manifests go to a file or a variable, from which they may be deployed later.
fn keeps_manifests(words: &[&str]) -> bool {
    let has = |list: &str| words.iter().any(|word| is_in(list, base_name(word)));
    let is_output = |pair: &[&str]| is_in("> append -o --output --output-dir", pair[0]) && pair[1] != "/dev/null";
    let mut outputs = words.windows(2).filter(|pair| is_output(pair));
    if has("template build kustomize") {
        words.contains(&"$") || outputs.next().is_some()
    } else {
        has("grep --dry-run") && outputs.any(|pair| is_yaml(pair[1]))
    }
}

/// The command that has the word at `index`, and those that its output is piped to.
fn commands_from<'a>(words: &'a [&'a str], index: usize) -> Vec<&'a [&'a str]> {
    let start = words[..index].iter().rposition(|word| *word == "|").map_or(0, |pipe| pipe + 1);
    words[start..].split(|word| *word == "|").collect()
}

fn program<'a>(command: &[&'a str]) -> &'a str {
    command.iter().find(|word| !is_in(PREFIXES, word)).map_or("", |word| base_name(word))
}

fn is_check_command(command: &[&str]) -> bool {
    let has = |list: &str| command.iter().any(|word| is_in(list, base_name(word)));
    let runs_tool = has("kustomize") || DEPLOY_COMMANDS.iter().any(|(tool, _)| has(tool));
    has(LINTERS) || is_in(CHECK_COMMANDS, program(command)) || runs_tool && has(CHECK_VERBS)
}

fn write(text: &Text, line: usize, words: &[&str], index: usize) -> Option<Action> {
    let has = |list: &str| words.iter().any(|word| is_in(list, base_name(word)));
    let previous = index.checked_sub(1).map_or("", |previous| words[previous]);
    let command = words[..index].rsplit(|word| *word == "|").next().unwrap_or_default();
    let runs = |list: &str| command.iter().any(|word| is_in(list, base_name(word)));
    // An expression may contain a `|`, so the editor need not be in `command`.
    let editor = words[..index].iter().rposition(|word| is_in("sed gsed yq perl dasel", base_name(word)));
    let end = words[index..].iter().position(|word| *word == "|").map_or(words.len(), |pipe| index + pipe);
    let expression = editor.map_or(&[][..], |start| &words[start..end]);
    let is_in_place =
        |word: &&str| ["-i", "-pi", "-Ei", "-ri", "--in-place", "--inplace"].iter().any(|flag| word.starts_with(flag));
    let is_piped_on = command.iter().any(|word| is_in("kubectl helm oc", base_name(word)));
    if previous == "append" || expression.iter().any(is_in_place) && !is_piped_on {
        let parts = if previous == "append" { words } else { expression };
        return Some(if sets_resources(parts, words[index]) { Action::Writes } else { Action::Amends });
    }
    let is_last = words.get(index + 1).is_none_or(|next| is_in("> 2 &", next));
    let is_copy = (runs("cp mv rsync shutil.copy shutil.copyfile") || program(command) == "install") && is_last;
    // Two paths that differ only in their variables look the same here.
    if is_copy && previous != words[index] && is_amended_copy(text, line, previous, words[index]) {
        return Some(Action::Amends);
    }
    if program(command) == "git"
        && runs("checkout")
        && command.windows(2).any(|pair| pair[0].contains('/') && pair[1] == "--")
    {
        return Some(Action::Downloads);
    }
    let is_rule = text.is_makefile()
        && index == 0
        && words[0].strip_suffix(':').is_some_and(is_yaml)
        && !words[0].contains(['%', VARIABLE, PARAMETER])
        && !text.lines().get(line + 1).is_some_and(|recipe| is_download(recipe));
    let opens_to_write =
        words.iter().any(|word| word.ends_with("open")) && words[index..].iter().any(|word| is_in("w wb w+", word));
    let is_call_target =
        |call: &&str| previous.contains(call) || words.get(index + 1).is_some_and(|next| next.contains(call));
    let is_output = Output::after(previous).is_some()
        || previous == "filename" && text.kind == Kind::DeployTool
        || runs("tee sponge")
        || WRITING_CALLS.iter().any(is_call_target);
    if !is_output && !is_copy && !opens_to_write && !is_rule {
        return None;
    }
    let is_scaffolding = words[index].contains([VARIABLE, PARAMETER]) && (is_copy || has("cat"));
    let is_into_directory =
        is_copy && !runs("--delete") && !words[index].contains(".y") && !words[index].contains(".json");
    Some(if is_into_directory {
        Action::Amends
    } else if is_scaffolding {
        Action::Scaffolds
    } else if has("curl wget") {
        Action::Downloads
    } else {
        Action::Writes
    })
}

/// Whether a command that edits `path` may change the resources. The names of files do not count.
fn sets_resources(command: &[&str], path: &str) -> bool {
    command.iter().filter(|word| **word != path && !is_yaml(word)).map(|word| word.to_lowercase()).any(|word| {
        is_in("load eval-all ea --from-file", &word)
            || ["cpu", "memory", "resources", "requests", "limits"].iter().any(|key| word.contains(key))
    })
}

/// Whether the lines up to `line` make `copy` from `path` and keep its resources: a backup, or an edit of another field.
fn is_amended_copy(text: &Text, line: usize, copy: &str, path: &str) -> bool {
    let makes_copy = |command: &[String]| {
        let command = command.iter().map(String::as_str).collect::<Vec<_>>();
        let from_path = command.iter().skip_while(|word| **word != path).copied().collect::<Vec<_>>();
        from_path.windows(2).any(|pair| pair == [">", copy] || pair == [path, copy]) && !sets_resources(&command, path)
    };
    let earlier = text.lines().iter().take(line + 1).rev().take(MAX_LINES_TO_COPY);
    let mut earlier = earlier.flat_map(|line| text.expand(line)).map(|line| words(&line));
    copy.strip_prefix(path) == Some(".bak")
        || earlier.any(|line| line.split(|word| is_in("&& ;", word)).any(makes_copy))
}

/// The positions of the values files in a helm command.
pub(super) fn helm_values(statement: &Statement) -> Vec<usize> {
    let words = &statement.words;
    let is_helm = words.iter().any(|word| base_name(word) == "helm");
    (1..words.len()).filter(|index| is_helm && is_in("-f --values", &words[index - 1])).collect()
}
