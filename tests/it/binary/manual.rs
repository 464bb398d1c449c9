//! Runs the tutorial and the first resize on the sandbox, and checks the files in `examples/`.
//!
//! Each `sh` block of a page is a step, and the `text` block after it is its output. A line `…` there stands for
//! any number of lines. `UPDATE_EXPECTED=1` rewrites the outputs that differ.
//!
//! A line `<!-- exit code 3 -->` above a block says that its last command must fail with that code.

use std::fmt::Write as _;
use std::io::{BufRead as _, BufReader};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;

use regex::Regex;

use super::process::{CommandOutput, TestDir};

const GAP: &str = "…";

const TUTORIAL: &str = "getting-started.md";

/// Stands in for kubectl's plugin lookup, and confirms each prompt.
const PRELUDE: &str = r#"
set -e
export GIT_CONFIG_NOSYSTEM=1
kubectl() {
    [ "$1" = kapr ]
    subcommand=$2
    shift 2
    case "$subcommand $*" in
        sandbox*) exec "$KAPR" sandbox "$@" ;;
        *--yes*) "$KAPR" "$subcommand" "$@" ;;
        rollout* | rollback* | commit* | adopt*) "$KAPR" "$subcommand" --yes "$@" ;;
        *) "$KAPR" "$subcommand" "$@" ;;
    esac
}
"#;

const USER_AT_HOST: &str = r"[\w.-]+@[\w.-]+";

/// What differs between runs, between machines, or on a busy one.
static VARYING: LazyLock<Regex> = LazyLock::new(|| {
    let patterns = [
        r"\d{4}-\d\d-\d\d[T ][\d:]+Z?",
        r"127\.0\.0\.1:\d+",
        USER_AT_HOST,
        // Commits and revisions.
        r"\b[0-9a-f]{10,}\b",
        // The generated parts of a pod's name.
        r"-([a-z0-9]{8,10}|kapr-trial)-[a-z0-9]{5}\b",
        // Durations and ages. Minutes alone need their context, because `10m` is also an amount of CPU.
        r"\b(\d+m ?)?\d+s\b",
        r"\b\d+m (ago|more)\b",
        r"p95 usage \d+m",
    ];
    Regex::new(&patterns.join("|")).unwrap()
});

/// The line without its varying parts, and without the padding of columns, which depends on them.
fn normalize(line: &str) -> String {
    VARYING.replace_all(line, "*").split_whitespace().collect::<Vec<_>>().join(" ")
}

struct Step {
    script: String,
    /// The exit code of the last command, unless that succeeds.
    exit_code: Option<u8>,
    /// Where the tutorial shows the output, if it does.
    shown: Option<Range<usize>>,
}

fn page_path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("docs").join(name)
}

fn steps(tutorial: &str) -> Vec<Step> {
    let blocks =
        Regex::new(r"(?:<!-- exit code (\d+) -->\n)?```sh\n([^`]*)```\n(?:\n```text\n((?s:.*?))```\n)?").unwrap();
    let steps = blocks
        .captures_iter(tutorial)
        .map(|block| Step {
            script: block[2].to_owned(),
            exit_code: block.get(1).map(|code| code.as_str().parse().unwrap()),
            shown: block.get(3).map(|shown| shown.range()),
        })
        .collect::<Vec<_>>();
    assert_eq!(steps.len(), tutorial.matches("```sh").count(), "a command has a backtick");
    for step in &steps {
        assert!(step.shown.is_some() || !step.script.contains("kubectl kapr"), "no output after {}", step.script);
    }
    steps
}

fn shows(shown: &str, output: &str) -> bool {
    fn lines_match(shown: &[String], output: &[String]) -> bool {
        match shown.split_first() {
            None => output.is_empty(),
            Some((line, rest)) if line == GAP => (0..=output.len()).any(|start| lines_match(rest, &output[start..])),
            Some((line, rest)) => output.first() == Some(line) && lines_match(rest, &output[1..]),
        }
    }
    let normalized = |text: &str| text.lines().map(normalize).collect::<Vec<_>>();
    lines_match(&normalized(shown), &normalized(output))
}

/// The index of the last of the lines that have the most words in common with `wanted`.
fn closest(wanted: &str, lines: &[&str]) -> usize {
    let wanted = normalize(wanted);
    let common_words = |line: &str| {
        let line = normalize(line);
        wanted.split(' ').filter(|word| line.split(' ').any(|other| other == *word)).count()
    };
    (0..lines.len()).max_by_key(|index| common_words(lines[*index])).unwrap_or(0)
}

/// The output with the gaps of `shown`. A gap ends or starts at the line that is closest to the one that it does now.
fn excerpt(shown: &str, output: &str) -> String {
    let output = Regex::new(USER_AT_HOST).unwrap().replace_all(output, "ana@laptop");
    let output = output.lines().collect::<Vec<_>>();
    let shown = shown.lines().collect::<Vec<_>>();
    let parts = shown.split(|line| *line == GAP).collect::<Vec<_>>();
    let mut rest = output.as_slice();
    let mut lines = Vec::new();
    for (index, part) in parts.iter().enumerate() {
        let follows_gap = index > 0;
        let precedes_gap = index + 1 < parts.len();
        if let [first, ..] = part
            && follows_gap
        {
            rest = &rest[closest(first, rest)..];
        }
        let length = match part.last() {
            Some(last) if precedes_gap => rest.len().min(closest(last, rest) + 1),
            None if follows_gap || precedes_gap => 0,
            _ => rest.len(),
        };
        lines.extend(&rest[..length]);
        rest = &rest[length..];
        if precedes_gap {
            lines.push(GAP);
        }
    }
    lines.join("\n") + "\n"
}

fn shell(directory: &TestDir, script: &str) -> Command {
    let mut command = Command::new("sh");
    command
        .args(["-c", &format!("{PRELUDE}{script}")])
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap_or_default())
        .env("HOME", directory.dir.path())
        .env("KAPR", env!("CARGO_BIN_EXE_kubectl-kapr"))
        .current_dir(directory.dir.path())
        .stdin(Stdio::null());
    command
}

struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs the steps, and returns what each has written to stdout and stderr.
fn run(directory: &TestDir, steps: &[Step]) -> Vec<String> {
    // The first step starts the sandbox, which keeps running. The others form one script.
    let mut sandbox = KillOnDrop(shell(directory, &steps[0].script).stderr(Stdio::piped()).spawn().unwrap());
    let mut log = BufReader::new(sandbox.0.stderr.take().unwrap()).lines().map(Result::unwrap);
    let mut outputs = vec![log.find(|line| line.starts_with("serving on")).expect("the sandbox did not start")];

    let mut script = String::new();
    for (index, step) in steps.iter().enumerate().skip(1) {
        let commands = step.script.trim_end();
        let check = step.exit_code.map_or_default(|code| format!(" && exit 1 || [ $? = {code} ]"));
        writeln!(script, "{{\n{commands}{check}\n}} > \"$HOME/output-{index}\" 2>&1").unwrap();
    }
    let status = shell(directory, &script).status().unwrap();
    let read_output = |index| std::fs::read_to_string(directory.dir.path().join(format!("output-{index}"))).ok();
    outputs.extend((1..steps.len()).map_while(read_output));
    let last = outputs.len() - 1;
    assert!(status.success(), "this step failed:\n{}\n{}", steps[last].script, outputs[last]);
    outputs
}

#[test]
#[ignore = "needs kubectl"]
fn the_tutorial_shows_what_its_commands_print() {
    check_page(TUTORIAL, &[]);
}

#[test]
#[ignore = "slow: runs the page with its real pauses"]
fn the_first_resize_shows_what_its_commands_print() {
    let cluster = ["kubectl kapr sandbox --write-kubeconfig sandbox.yaml", "export KUBECONFIG=sandbox.yaml"];
    check_page("first-resize.md", &cluster);
}

/// Runs the commands of `set_up`, and then the steps of the page.
fn check_page(name: &str, set_up: &[&str]) {
    let page = std::fs::read_to_string(page_path(name)).unwrap();
    let set_up = set_up.iter().map(|script| Step { script: (*script).to_owned(), exit_code: None, shown: None });
    let steps = set_up.chain(steps(&page)).collect::<Vec<_>>();
    let outputs = run(&TestDir::new(), &steps);

    let mut updated = page.clone();
    let mut differences = Vec::new();
    // Backwards, so that a replacement moves none of the remaining ranges.
    for (step, output) in steps.iter().zip(&outputs).rev() {
        let Some(range) = step.shown.clone() else { continue };
        let shown = &page[range.clone()];
        if !shows(shown, output) {
            updated.replace_range(range, &excerpt(shown, output));
            differences.push(format!("{}\nis shown with:\n{shown}\nbut prints:\n{output}", step.script));
        }
    }
    if std::env::var_os("UPDATE_EXPECTED").is_some() {
        std::fs::write(page_path(name), updated).unwrap();
    } else {
        assert!(differences.is_empty(), "{}\nUPDATE_EXPECTED=1 rewrites {name}", differences.join("\n"));
    }
}

#[test]
fn the_tutorial_writes_nothing_where_it_cannot_work() {
    let directory = TestDir::new();
    let root = directory.dir.path();
    directory.put("notes", "mine");

    directory.run(&["sandbox", "--tutorial", "."]).assert_error(2, &["is not empty", "new or empty directory"]);
    directory.run(&["sandbox", "--tutorial", "notes"]).assert_error(2, &["new or empty directory"]);
    directory.run(&["sandbox", "--tutorial", "a:b"]).assert_error(2, &["PATH"]);
    let without_programs = directory.command(&["sandbox", "--tutorial", "new"]).env("PATH", root).output().unwrap();
    CommandOutput::from(without_programs).assert_error(2, &["the tutorial needs sh"]);

    assert_eq!(std::fs::read_dir(root).unwrap().count(), 1);
}

#[test]
fn the_tutorial_runs_each_next_step_that_it_shows() {
    let tutorial = std::fs::read_to_string(page_path(TUTORIAL)).unwrap();
    let steps = steps(&tutorial);
    let suggestion = Regex::new("kubectl kapr .*").unwrap();
    let mut count = 0;
    for (index, step) in steps.iter().enumerate() {
        let shown = &tutorial[step.shown.clone().unwrap_or_default()];
        for suggested in suggestion.find_iter(shown).map(|found| found.as_str()) {
            // The tutorial may add flags.
            let has_words = |later: &Step| {
                suggested.split_whitespace().all(|word| later.script.split_whitespace().any(|other| other == word))
            };
            assert!(steps[index + 1..].iter().any(has_words), "no later step runs `{suggested}`");
            count += 1;
        }
    }
    assert!(count > 0, "the tutorial shows no next step");
}

/// The lines with a comment in the indented, unlabeled and shell blocks of a page. A shebang is no comment.
fn commented_commands(page: &str) -> Vec<&str> {
    let mut language = None;
    let mut found = Vec::new();
    for line in page.lines() {
        if let Some(label) = line.trim_start().strip_prefix("```") {
            language = language.is_none().then_some(label);
            continue;
        }
        let is_indented_block = language.is_none() && line.starts_with("    ");
        let is_shell = is_indented_block || matches!(language, Some("" | "sh" | "bash" | "shell" | "console"));
        if is_shell && line.split_whitespace().any(|word| word.starts_with('#') && !word.starts_with("#!")) {
            found.push(line);
        }
    }
    found
}

#[test]
fn only_comments_in_shell_blocks_count() {
    let page = "# Title\n\n    ls # one\n\n```yaml\n    a: b # fine\n```\n\n```sh\n# two\necho '#'\n```\n\n## End\n";
    assert_eq!(commented_commands(page), ["    ls # one", "# two"]);
}

/// An unconfigured zsh passes a pasted comment to the command as arguments.
#[test]
fn no_shell_block_has_a_comment() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut pages = vec![root.join("README.md"), root.join("SECURITY.md")];
    for directory in ["docs", "docs/guides", "docs/reference", "docs/internals"] {
        pages.extend(std::fs::read_dir(root.join(directory)).unwrap().map(|entry| entry.unwrap().path()));
    }
    pages.retain(|page| page.extension().is_some_and(|extension| extension == "md"));
    for page in pages {
        let text = std::fs::read_to_string(&page).unwrap();
        let mut found = commented_commands(&text);
        if page.ends_with("reference/cli.md") {
            // As in kubectl's help, each example has a caption on a line of its own.
            found.retain(|line| !line.trim_start().starts_with('#'));
        }
        assert!(found.is_empty(), "{} has comments in commands:\n{}", page.display(), found.join("\n"));
    }
}

#[test]
fn shown_output_may_differ_only_in_gaps_and_varying_parts() {
    let shown = "…\nweb-ks4cctd5js-6dksb  cpu 50m  9s\n…\nrun 1, revision b574a55cbe, by ana@laptop\n";
    let output = "plan\nweb-n8bnkp85zd-x6g8k cpu 50m 1m 12s\nrun 1, revision 0a79a9e3b5, by ci@runner-7\n";
    assert!(shows(shown, output));
    assert!(!shows(shown, &output.replace("50m", "60m")));
    assert!(!shows(shown, &format!("{output}one more line\n")));
}

#[test]
fn an_update_keeps_the_gaps() {
    let output = "log\nNAME STATE AGE\nweb Ready\nby ci@runner-7\nlog\n";
    assert_eq!(excerpt("…\nNAME STATE\nby someone\n…\n", output), "…\nNAME STATE AGE\nweb Ready\nby ana@laptop\n…\n");
    assert_eq!(excerpt("old\n", "new\nlines\n"), "new\nlines\n");
}

#[test]
fn the_example_recommendations_are_valid() {
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/recommendations");
    let files = std::fs::read_dir(examples).unwrap().map(|entry| entry.unwrap().path()).collect::<Vec<_>>();
    assert_ne!(files, [] as [std::path::PathBuf; 0]);
    for file in files {
        let output = TestDir::new().run(&["revision", "--strict", "-f", file.to_str().unwrap()]);
        assert!(output.code == Some(0) && output.stderr.is_empty(), "{}: {output:?}", file.display());
    }
}
