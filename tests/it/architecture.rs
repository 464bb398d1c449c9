//! Checks the dependency rules of docs/architecture.md and the conventions of CONTRIBUTING.md against the source text.

mod git_map;
mod messages;
mod repository;
mod upper_layers;

use std::fs;
use std::path::{Path, PathBuf};

use regex::Regex;

/// The top-level modules that each one may import.
const LAYERS: &[(&str, &[&str])] = &[
    ("core", &[]),
    ("clock", &["core"]),
    ("render", &["core"]),
    ("source", &["core", "http_client"]),
    // Shares the diagnostics of `source`.
    ("manifest", &["core", "source", "yaml"]),
    ("repository", &["core", "manifest", "source", "program", "yaml"]),
    ("cluster", &["core", "crypto", "http_client", "program", "yaml"]),
    // `store` and `metrics` use the connection from `cluster`.
    ("store", &["core", "cluster"]),
    ("metrics", &["core", "cluster", "crypto", "http_client", "program"]),
    ("hook", &["core", "http_client", "program"]),
    ("http_client", &["crypto"]),
    ("crypto", &[]),
    ("program", &[]),
    ("yaml", &[]),
    ("engine", &["core", "cluster", "store", "metrics", "hook", "clock"]),
    // Shares no code with the product, so that it cannot share its mistakes.
    ("sandbox", &[]),
    ("error", &["core", "cluster", "store", "metrics", "engine", "source", "repository", "render"]),
    (
        "cli",
        &[
            "core",
            "cluster",
            "store",
            "metrics",
            "engine",
            "source",
            "render",
            "clock",
            "error",
            "repository",
            "program",
        ],
    ),
    (
        "workflows",
        &[
            "core",
            "cluster",
            "store",
            "metrics",
            "engine",
            "source",
            "manifest",
            "render",
            "clock",
            "error",
            "repository",
            "cli",
        ],
    ),
    (
        "commands",
        &[
            "core",
            "cluster",
            "store",
            "metrics",
            "engine",
            "source",
            "manifest",
            "render",
            "clock",
            "error",
            "hook",
            "repository",
            "program",
            "sandbox",
            "cli",
            "workflows",
        ],
    ),
    ("lib", &["core", "cli", "commands"]),
    ("main", &[]),
];

/// The groups of `core`, from the bottom up. Each may import those before it.
const CORE_GROUPS: [&str; 10] =
    ["base", "model", "analysis", "record", "preflight", "eviction", "rollout", "status", "recommend", "review"];

/// Identifiers that only the listed modules may use, with the reason.
const ONLY_IN: &[(&str, &[&str], &str)] = &[
    ("kube::", &["cluster", "store", "sandbox"], "other layers must not name kube's types"),
    ("k8s_openapi", &["cluster", "store", "sandbox"], "other layers must not name Kubernetes API types"),
    ("clap", &["cli", "commands", "lib"], "only commands and their shared flags parse arguments"),
    ("anyhow", &["cli", "workflows", "commands", "error"], "other layers return typed errors"),
    (
        "reqwest",
        &["cluster", "source", "metrics", "hook", "http_client", "error"],
        "only the I/O layers make HTTP requests",
    ),
    ("std::env::var", &["cluster", "cli", "commands"], "pass environment values in as arguments"),
];

/// Identifiers that a module must not use.
const NEVER_IN: &[(&str, &[&str], &str)] = &[
    (
        "core",
        &[
            "tokio",
            "futures",
            "reqwest",
            "hyper",
            "async fn",
            ".await",
            "std::fs",
            "std::env",
            "std::io",
            "std::net",
            "std::process",
            "HashMap",
            "HashSet",
            "SystemTime",
            "Instant",
            "Timestamp::now",
            "RandomState",
        ],
        "the core is pure: no async, clock, environment, files or randomness",
    ),
    (
        "render",
        &["tokio", "std::fs", "std::env", "std::net", "SystemTime", "Instant::now", "Timestamp::now"],
        "render does no I/O; pass the time and environment in as arguments",
    ),
    ("engine", &["println", "std::fs", "std::env", "SystemTime", "Timestamp::now"], "no direct I/O; use `clock`"),
    ("cli", &["tokio::spawn"], "use `environment::spawn`, which passes the environment on"),
    ("workflows", &["tokio::spawn"], "use `environment::spawn`, which passes the environment on"),
    ("commands", &["tokio::spawn"], "use `environment::spawn`, which passes the environment on"),
    ("source", &["Timestamp::now", "SystemTime"], "a recommendation does not depend on when it is read"),
];

/// Text that is banned everywhere.
const NEVER: &[(&str, &str)] = &[
    ("#[allow(", "use #[expect(lint, reason = …)]"),
    ("#![allow(", "use #![expect(lint, reason = …)]"),
    ("todo!(", "implement it, or remove it and document the limitation"),
    ("unimplemented!(", "implement it, or remove it and document the limitation"),
    ("dbg!(", "left over from debugging"),
    ("crate::{", "use one import per layer, so that the layer check can parse it"),
];

/// A longer file usually has more than one job.
const MAX_LINES: usize = 500;

/// The maximum distance, in lines, from a sleep up to its polling loop.
const MAX_LOOP_DISTANCE: usize = 40;

/// File names that do not predict the content.
const VAGUE_NAMES: &[&str] = &["utils", "util", "helpers", "helper", "common", "misc", "manager", "imp"];

/// The code that may format a suggested command without its connection flags.
const WRITES_COMMANDS_AS_DATA: &[&str] = &[
    "src/core/model/suggestion",
    // The `Display` of errors.
    "src/cluster/mod.rs",
    "src/error.rs",
    "src/error/message.rs",
    "src/render/preflight.rs",
    // Commit messages, JSON, YAML and CSV.
    "src/commands/commit/write.rs",
    "src/render/commit_message.rs",
    "src/render/recommend/mod.rs",
    "src/render/recommend/spreadsheet.rs",
    // Only the final result of an eviction has a command, and a pod's event has none.
    "src/core/eviction/status.rs",
    // The list of what `--allow-shared` would change.
    "src/repository/mod.rs",
];

struct Source {
    path: PathBuf,
    text: String,
}

impl Source {
    /// The first folder or file below `src`; `None` for tests, benchmarks and examples.
    fn layer(&self) -> Option<&str> {
        let relative = self.path.strip_prefix("src").ok()?;
        let first = relative.iter().next()?.to_str()?;
        Some(first.strip_suffix(".rs").unwrap_or(first))
    }

    /// Lines without comments, numbered from 1.
    fn code(&self) -> impl Iterator<Item = (usize, &str)> {
        self.text.lines().enumerate().map(|(index, line)| (index + 1, line.split("//").next().unwrap_or_default()))
    }

    fn violation(&self, line: usize, rule: impl std::fmt::Display) -> String {
        format!("{}:{line}: {rule}", self.path.display())
    }
}

fn sources() -> Vec<Source> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut files = Vec::new();
    let mut folders = ["src", "tests", "benches", "examples"].map(|name| root.join(name)).to_vec();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).into_iter().flatten() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let text = fs::read_to_string(&path).unwrap();
                files.push(Source { path: path.strip_prefix(root).unwrap().to_owned(), text });
            }
        }
    }
    assert!(files.len() > 100, "only {} files found: is this the right folder?", files.len());
    files.sort_by(|a, b| a.path.cmp(&b.path));
    files
}

/// Whether `line` contains `word` as a whole identifier.
fn has_word(line: &str, word: &str) -> bool {
    let is_identifier_char = |c: char| c.is_alphanumeric() || c == '_';
    line.match_indices(word).any(|(at, _)| {
        let before = line[..at].chars().next_back();
        let after = line[at + word.len()..].chars().next();
        let begins_earlier = before.is_some_and(is_identifier_char);
        let ends_later = word.ends_with(is_identifier_char) && after.is_some_and(is_identifier_char);
        !begins_earlier && !ends_later
    })
}

/// The top-level modules that a line refers to as `crate::MODULE`.
fn imported_modules(line: &str) -> impl Iterator<Item = &str> {
    line.match_indices("crate::").map(move |(at, word)| {
        let rest = &line[at + word.len()..];
        &rest[..rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len())]
    })
}

/// This file contains the banned text itself.
fn is_this_file(source: &Source) -> bool {
    source.path == Path::new("tests/it/architecture.rs")
}

fn assert_no_violations(violations: &[String]) {
    assert!(violations.is_empty(), "{} violations\n{}\n", violations.len(), violations.join("\n"));
}

#[test]
fn imports_follow_the_layers() {
    let mut violations = Vec::new();
    for source in sources() {
        let Some(layer) = source.layer() else { continue };
        let Some((_, allowed)) = LAYERS.iter().find(|(name, _)| *name == layer) else {
            violations.push(
                source
                    .violation(1, format!("`{layer}` has no dependency rule: add it to docs/architecture.md and here")),
            );
            continue;
        };
        // The unit tests of a flag parse a whole command line.
        for (line, code) in source.code().take_while(|(_, code)| layer != "cli" || *code != "mod tests {") {
            for other in imported_modules(code).filter(|other| *other != layer && !allowed.contains(other)) {
                // Skip items of lib.rs itself, such as macros.
                if LAYERS.iter().any(|(name, _)| *name == other) {
                    violations.push(source.violation(line, format!("{layer} may not import {other}")));
                }
            }
        }
    }
    assert_no_violations(&violations);
}

#[test]
fn restricted_identifiers_stay_in_their_layers() {
    let mut violations = Vec::new();
    for source in sources() {
        let Some(layer) = source.layer() else { continue };
        for (line, code) in source.code() {
            for (word, layers, reason) in ONLY_IN {
                if !layers.contains(&layer) && has_word(code, word) {
                    violations.push(source.violation(line, format!("`{word}` in {layer}: {reason}")));
                }
            }
            for (_, banned, reason) in NEVER_IN.iter().filter(|(name, ..)| *name == layer) {
                for word in banned.iter().filter(|word| has_word(code, word)) {
                    violations.push(source.violation(line, format!("`{word}` in {layer}: {reason}")));
                }
            }
        }
    }
    assert_no_violations(&violations);
}

#[test]
fn files_have_a_header_a_clear_name_and_a_bounded_size() {
    let mut violations = Vec::new();
    for source in sources() {
        if !source.text.starts_with("//!") {
            violations.push(source.violation(1, "add a `//!` header"));
        }
        let lines = source.text.lines().count();
        if lines > MAX_LINES {
            violations.push(source.violation(lines, format!("{lines} lines, more than {MAX_LINES}")));
        }
        let stem = source.path.file_stem().unwrap().to_str().unwrap();
        if VAGUE_NAMES.contains(&stem) {
            violations.push(source.violation(1, format!("`{stem}` is too vague: name the file after its content")));
        }
    }
    assert_no_violations(&violations);
}

#[test]
fn no_file_contains_banned_text() {
    let mut violations = Vec::new();
    for source in sources().iter().filter(|source| !is_this_file(source)) {
        for (line, code) in source.code() {
            for (word, reason) in NEVER.iter().filter(|(word, _)| code.contains(word)) {
                violations.push(source.violation(line, format!("`{word}`: {reason}")));
            }
        }
    }
    assert_no_violations(&violations);
}

/// A test polls for a condition with a deadline, or advances tokio's paused clock. A fixed sleep is too short on a slow
/// machine and too long on a fast one.
#[test]
fn tests_sleep_only_in_polling_loops() {
    let mut violations = Vec::new();
    for source in sources().iter().filter(|source| source.layer().is_none() && !is_this_file(source)) {
        // Benchmarks measure time, and the fault-injecting proxy is slow on purpose.
        let slow_on_purpose = source.path.starts_with("benches") || source.path.ends_with("proxy.rs");
        let paused = ["start_paused = true", "start_paused(true)", "paused_runtime()", "on_paused_clock("]
            .iter()
            .any(|marker| source.text.contains(marker));
        if paused || slow_on_purpose {
            continue;
        }
        let lines = source.code().map(|(_, code)| code).collect::<Vec<_>>();
        for (index, code) in lines.iter().enumerate().filter(|(_, code)| code.contains("sleep(")) {
            let above = &lines[index.saturating_sub(MAX_LOOP_DISTANCE)..index];
            let indent = |line: &str| line.len() - line.trim_start().len();
            // Assume that a nearby loop with less indentation contains the sleep.
            let in_loop = above.iter().rev().any(|line| {
                let statement = line.trim_start();
                indent(line) < indent(code)
                    && ["loop", "while ", "for "].iter().any(|keyword| statement.starts_with(keyword))
            });
            if !in_loop {
                violations.push(source.violation(index + 1, "a sleep outside of a loop that waits for a condition"));
            }
        }
    }
    assert_no_violations(&violations);
}

#[test]
fn word_matching_respects_identifier_boundaries() {
    assert!(has_word("use kube::Api;", "kube::"));
    assert!(!has_word("use mykube::Api;", "kube::"));
    assert!(has_word("let x: HashMap<u8, u8>;", "HashMap"));
    assert!(!has_word("let x: MyHashMap;", "HashMap") && !has_word("let x: HashMaps;", "HashMap"));
    assert_eq!(imported_modules("use crate::core::x; crate::store::y").collect::<Vec<_>>(), ["core", "store"]);
}

/// The paths in its own layer that `source` names as `crate::LAYER::PATH` or through `super`, outside of its tests.
fn imported_paths(source: &Source) -> Vec<(usize, &str)> {
    let depth = source.path.iter().count() - 2 - usize::from(source.path.ends_with("mod.rs"));
    let layer = source.layer().unwrap();
    let path = Regex::new(&format!(r"(?:crate::{layer}::|(?:super::){{{depth}}})([A-Za-z_:]*)")).unwrap();

    let mut imports = Vec::new();
    for (line, code) in source.code().take_while(|(_, code)| !code.ends_with("mod tests {")) {
        imports.extend(path.captures_iter(code).map(|found| (line, found.get(1).unwrap().as_str())));
    }
    imports
}

/// The files and folders of the modules that only tests compile, without their extensions.
fn test_modules(sources: &[Source]) -> Vec<PathBuf> {
    let declaration = Regex::new(r"#\[cfg\(test\)\]\n(?:pub\S* )?mod (\w+);").unwrap();
    let mut modules = Vec::new();
    for source in sources {
        let mut folder = source.path.with_extension("");
        if folder.ends_with("mod") {
            folder.pop();
        }
        modules.extend(declaration.captures_iter(&source.text).map(|found| folder.join(&found[1])));
    }
    modules
}

fn core_violations(source: &Source) -> Vec<String> {
    let rank = |group: &str| CORE_GROUPS.iter().position(|known| *known == group);
    let group = source.path.iter().nth(2).unwrap().to_str().unwrap();
    let Some(own_rank) = rank(group) else {
        return vec![source.violation(1, "put it into one of the groups of docs/architecture.md")];
    };

    let mut violations = Vec::new();
    for (line, path) in imported_paths(source) {
        let other = path.split(':').next().unwrap();
        match rank(other) {
            None => violations.push(source.violation(line, "name one group in each import")),
            Some(rank) if rank > own_rank => {
                violations.push(source.violation(line, format!("{group} is below {other}: move what they share down")));
            }
            Some(_) => {}
        }
    }

    let may_use_machine = group == "status" || source.path.starts_with("src/core/rollout/machine");
    if !may_use_machine {
        let machine = Regex::new(r"\bmachine::|use .*\bmachine\b").unwrap();
        for (line, _) in source.code().filter(|(_, code)| machine.is_match(code)) {
            violations.push(source.violation(line, "only status may import the state machine"));
        }
    }
    violations
}

/// A unit test may build its input with a higher group.
#[test]
fn the_groups_of_core_import_only_downward() {
    let sources = sources();
    let test_modules = test_modules(&sources);
    let is_test =
        |source: &Source| test_modules.iter().any(|module| source.path.with_extension("").starts_with(module));

    let core = sources.iter().filter(|source| source.layer() == Some("core") && !source.path.ends_with("core/mod.rs"));
    let violations = core.filter(|source| !is_test(source)).flat_map(core_violations).collect::<Vec<_>>();
    assert_no_violations(&violations);
}

#[test]
fn an_upward_import_is_found_in_every_form() {
    let count =
        |text: &str| core_violations(&Source { path: "src/core/model/pod/mod.rs".into(), text: text.into() }).len();
    assert_eq!(count("use crate::core::base::time;\nuse super::status;"), 0);
    assert_eq!(count("use crate::core::status::Status;"), 1);
    assert_eq!(count("use super::super::status::Status;"), 1);
    assert_eq!(count("use crate::core::{base, status};"), 1);
    assert_eq!(count("crate::core::base::f(crate::core::review::g())"), 1);
    assert_eq!(count("use super::{machine, outcome};"), 1);
}

#[test]
fn suggested_commands_stay_values() {
    let mut violations = Vec::new();
    for source in sources().iter().filter(|source| source.layer().is_some()) {
        let is_test = source.path.iter().any(|part| part == "tests" || part == "tests.rs" || part == "properties.rs");
        if is_test || WRITES_COMMANDS_AS_DATA.iter().any(|path| source.path.starts_with(path)) {
            continue;
        }

        let product = source.code().take_while(|(_, line)| *line != "mod tests {");
        for (number, _) in product.filter(|(_, line)| has_word(line, "to_data")) {
            violations.push(source.violation(number, "keep the `Hint`, and print it with `ConnectionFlags`"));
        }
    }
    assert_no_violations(&violations);
}
