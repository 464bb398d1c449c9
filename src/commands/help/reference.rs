//! The generator of the command reference, exit codes, states, RBAC roles, man pages and completion scripts.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};

use clap::builder::Resettable;
use clap::{Arg, Args, Command};

use crate::cluster::rbac::reference_yaml;
use crate::commands::completion;
use crate::core::base::exit;
use crate::render::states;

const MAN_DIR: &str = "docs/man";
const COMPLETIONS_DIR: &str = "completions";

/// Regenerate the repository's generated files
#[derive(Args, Clone, Debug)]
#[command(hide = true)]
pub struct ReferenceArgs {
    /// The root of the repository
    #[arg(long, value_name = "FOLDER", default_value = ".")]
    pub dir: PathBuf,
}

/// Writes all generated files and removes obsolete man pages. Returns the written paths.
pub fn run(args: &ReferenceArgs, command: Command) -> io::Result<Vec<PathBuf>> {
    let files = generated(command)?;
    for path in obsolete_pages(&files, &args.dir) {
        std::fs::remove_file(path)?;
    }
    let mut written = Vec::new();
    for (name, content) in files {
        let path = args.dir.join(name);
        if let Some(folder) = path.parent() {
            std::fs::create_dir_all(folder)?;
        }
        std::fs::write(&path, content)?;
        written.push(path);
    }
    completion::make_executable(&args.dir.join(COMPLETIONS_DIR).join(completion::SHIM))?;
    Ok(written)
}

/// The generated files, by path relative to the repository root.
pub fn generated(command: Command) -> io::Result<BTreeMap<PathBuf, String>> {
    let mut files = BTreeMap::from([
        (PathBuf::from("docs/reference/cli.md"), cli_reference(command.clone())),
        (PathBuf::from("docs/reference/exit-codes.md"), exit::reference()),
        (PathBuf::from("docs/reference/states.md"), states::reference()),
        (PathBuf::from("docs/rbac.yaml"), reference_yaml()),
        (Path::new(COMPLETIONS_DIR).join(completion::SHIM), completion::SHIM_SCRIPT.to_owned()),
    ]);
    for shell in ["bash", "zsh", "fish"] {
        let name = Path::new(COMPLETIONS_DIR).join(format!("{}.{shell}", completion::BINARY));
        files.insert(name, completion::registration(shell)?);
    }
    let mut command = command.disable_help_subcommand(true);
    command.build();
    add_man_pages(&command, &mut files)?;
    Ok(files)
}

/// The generated files under `root` that are missing, outdated or obsolete.
pub fn stale(command: Command, root: &Path) -> io::Result<Vec<PathBuf>> {
    let files = generated(command)?;
    let mut stale = obsolete_pages(&files, root);
    for (name, content) in files {
        let path = root.join(name);
        if std::fs::read_to_string(&path).ok().as_ref() != Some(&content) {
            stale.push(path);
        }
    }
    Ok(stale)
}

/// Man pages of commands that no longer exist.
fn obsolete_pages(files: &BTreeMap<PathBuf, String>, root: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(root.join(MAN_DIR)).into_iter().flatten().flatten();
    let paths = entries.map(|entry| Path::new(MAN_DIR).join(entry.file_name()));
    paths.filter(|path| !files.contains_key(path)).map(|path| root.join(path)).collect()
}

fn add_man_pages(command: &Command, files: &mut BTreeMap<PathBuf, String>) -> io::Result<()> {
    let examples = command.get_before_long_help().cloned();
    // Unhide all options, because clap_mangen omits the help of those that are hidden from `-h` or `--help`.
    let page = command.clone().mut_args(|arg| arg.hide_short_help(false).hide_long_help(false));
    let page = page.after_help(Resettable::from(examples)).after_long_help(Resettable::Reset);
    let page = clap_mangen::Man::new(page);
    let mut text = Vec::new();
    page.render(&mut text)?;
    let name = Path::new(MAN_DIR).join(page.get_filename());
    files.insert(name, String::from_utf8_lossy(&text).into_owned());
    visible_subcommands(command).try_for_each(|subcommand| add_man_pages(subcommand, files))
}

fn visible_subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set() && subcommand.get_name() != "help")
}

/// The Markdown reference: one section per command, then the global flags.
pub(crate) fn cli_reference(command: Command) -> String {
    let mut command = command.disable_help_subcommand(true);
    command.build();
    let mut text = String::from(
        "# Command reference\n\nGenerated from the program; do not edit. `cargo run -- reference` regenerates it.\n",
    );
    add_section(&command, 2, &mut Described::new(), &mut text);
    let globals: Vec<&Arg> = visible_arguments(&command).filter(|arg| arg.is_global_set()).collect();
    if !globals.is_empty() {
        text.push_str("\n## Global flags\n\nThese flags may appear before or after the subcommand.\n\n");
        for arg in globals {
            add_argument(arg, &mut text);
        }
    }
    text
}

/// The first command that has each line of a flag.
type Described = BTreeMap<String, String>;

fn add_section(command: &Command, heading_level: usize, described: &mut Described, text: &mut String) {
    let name = command.get_bin_name().unwrap_or_else(|| command.get_name());
    let _ = writeln!(text, "\n{} {name}\n", "#".repeat(heading_level));
    if let Some(about) = command.get_long_about().or_else(|| command.get_about()) {
        let _ = writeln!(text, "{about}\n");
    }
    let usage = command.clone().render_usage().to_string();
    let _ = writeln!(text, "```\n{}\n```", usage.trim_start_matches("Usage: "));
    let local_args: Vec<&Arg> = visible_arguments(command).filter(|arg| !arg.is_global_set()).collect();
    if !local_args.is_empty() {
        text.push('\n');
        add_arguments(name, &local_args, described, text);
    }
    if let Some(examples) = command.get_before_long_help() {
        // The first line is a heading; the rest is a code block.
        let examples = examples.to_string();
        let (head, lines) = examples.split_once('\n').unwrap_or((&examples, ""));
        let _ = writeln!(text, "\n{head}\n\n```\n{lines}\n```");
    }
    for subcommand in visible_subcommands(command) {
        add_section(subcommand, heading_level + 1, described, text);
    }
}

/// Only names a flag that an earlier command describes in the same words.
fn add_arguments(command: &str, args: &[&Arg], described: &mut Described, text: &mut String) {
    let mut shared = BTreeMap::<String, Vec<String>>::new();
    for arg in args {
        let mut line = String::new();
        add_argument(arg, &mut line);
        let first = described.entry(line.clone()).or_insert_with(|| command.to_owned());
        match arg.get_long() {
            Some(long) if first.as_str() != command => {
                shared.entry(first.clone()).or_default().push(format!("`--{long}`"));
            }
            _ => text.push_str(&line),
        }
    }

    for (first, flags) in shared {
        let _ = writeln!(text, "- As for [`{first}`](#{}): {}", first.replace(' ', "-"), flags.join(", "));
    }
}

fn visible_arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|arg| !arg.is_hide_set() && arg.get_id() != "help" && arg.get_id() != "version")
}

fn add_argument(arg: &Arg, text: &mut String) {
    let _ = write!(text, "- `{}`", syntax(arg));
    if let Some(help) = arg.get_long_help().or_else(|| arg.get_help()) {
        let _ = write!(text, ": {}", join_paragraphs(&help.to_string()));
    }
    let values = arg.get_possible_values().into_iter().filter(|value| !value.is_hide_set());
    let values: Vec<String> = values.map(|value| format!("`{}`", value.get_name())).collect();
    if !values.is_empty() && arg.get_action().takes_values() {
        let _ = write!(text, " (one of {})", values.join(", "));
    }
    let defaults: Vec<String> = arg.get_default_values().iter().map(|value| value.display().to_string()).collect();
    if !defaults.is_empty() && arg.get_action().takes_values() {
        let _ = write!(text, " (default `{}`)", defaults.join(","));
    }
    text.push('\n');
}

/// Joins a help text's paragraphs into one line, adding the period that clap's first paragraph lacks.
fn join_paragraphs(help: &str) -> String {
    let paragraphs = help.split("\n\n").map(|text| text.split_whitespace().collect::<Vec<_>>().join(" "));
    paragraphs.collect::<Vec<_>>().join(". ")
}

/// `-n, --namespace NAME`, or `<WORKLOAD>...` for a positional argument.
fn syntax(arg: &Arg) -> String {
    let flag = match (arg.get_short(), arg.get_long()) {
        (Some(short), Some(long)) => format!("-{short}, --{long}"),
        (Some(short), None) => format!("-{short}"),
        (None, Some(long)) => format!("--{long}"),
        (None, None) => return arg.to_string(),
    };
    let values = arg.get_value_names().filter(|_| arg.get_action().takes_values()).unwrap_or_default();
    let separator = if arg.is_require_equals_set() { '=' } else { ' ' };
    values.iter().fold(flag, |syntax, value| format!("{syntax}{separator}{value}"))
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory as _, Parser, Subcommand};

    use super::*;
    use crate::cli::args::global::{KubeFlags, OutputFlags};

    #[derive(Parser)]
    #[command(name = "kubectl-kapr", bin_name = "kubectl kapr")]
    struct Cli {
        #[command(flatten)]
        _kube: KubeFlags,
        #[command(flatten)]
        _output: OutputFlags,
        #[command(subcommand)]
        _verb: Verb,
    }

    #[derive(Subcommand)]
    enum Verb {
        /// Resize step by step
        Rollout {
            /// What to resize
            workload: Vec<String>,
            /// The steps
            #[arg(long, value_name = "LIST", default_value = "10%,100%")]
            steps: String,
        },
        /// Not for users
        #[command(hide = true)]
        Secret,
    }

    #[test]
    fn the_reference_has_each_command_and_the_shared_flags_once() {
        let text = cli_reference(Cli::command());
        assert!(text.contains("\n### kubectl kapr rollout\n\nResize step by step\n"), "{text}");
        assert!(text.contains("- `--steps LIST`: The steps (default `10%,100%`)\n"), "{text}");
        assert!(text.contains("- `[WORKLOAD]...`: What to resize\n"), "{text}");
        assert_eq!(text.matches("- `-n, --namespace NAME`: ").count(), 1, "{text}");
        assert!(text.contains("- `--color WHEN`: When to use colours (one of `auto`, `always`, `never`)"), "{text}");
        assert!(!text.contains("Secret") && !text.contains("secret"), "{text}");
    }

    #[test]
    fn generated_files_are_stale_until_written() {
        let dir = tempfile::tempdir().unwrap();
        let expected = [
            "completions/kubectl-kapr.bash",
            "completions/kubectl-kapr.fish",
            "completions/kubectl-kapr.zsh",
            "completions/kubectl_complete-kapr",
            "docs/man/kubectl-kapr-rollout.1",
            "docs/man/kubectl-kapr.1",
            "docs/rbac.yaml",
            "docs/reference/cli.md",
            "docs/reference/exit-codes.md",
            "docs/reference/states.md",
        ];
        assert_eq!(stale(Cli::command(), dir.path()).unwrap().len(), expected.len());
        let args = ReferenceArgs { dir: dir.path().to_owned() };
        let written = run(&args, Cli::command()).unwrap();
        let names: Vec<_> = written.iter().map(|path| path.strip_prefix(dir.path()).unwrap()).collect();
        assert_eq!(names, expected.map(Path::new));
        assert_eq!(stale(Cli::command(), dir.path()).unwrap(), Vec::<PathBuf>::new());
    }

    #[test]
    fn obsolete_man_pages_are_stale_and_removed() {
        let dir = tempfile::tempdir().unwrap();
        let args = ReferenceArgs { dir: dir.path().to_owned() };
        run(&args, Cli::command()).unwrap();
        let old = dir.path().join("docs/man/kubectl-kapr-old.1");
        std::fs::write(&old, "").unwrap();
        assert_eq!(stale(Cli::command(), dir.path()).unwrap(), std::slice::from_ref(&old));
        run(&args, Cli::command()).unwrap();
        assert!(!old.exists());
    }
}
