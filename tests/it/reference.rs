//! Checks that generated files and docs match the code.

use std::path::{Path, PathBuf};

use kapr::commands::command;
use kapr::commands::help::reference;
use regex::Regex;

#[test]
fn generated_files_are_fresh() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut stale = reference::stale(command(), root).unwrap();
    // Only the release archives have the man pages.
    stale.retain(|path| !path.starts_with(root.join("docs/man")));
    let names = stale.iter().map(|path| path.strip_prefix(root).unwrap().display().to_string()).collect::<Vec<_>>();
    assert!(names.is_empty(), "out of date: {}\nrun `cargo run -- reference` and commit the result", names.join(", "));
}

/// The Markdown pages in the repository root and under `docs/`, with their text.
fn pages() -> Vec<(PathBuf, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    ["", "docs", "docs/guides", "docs/reference", "docs/internals"]
        .into_iter()
        .flat_map(|directory| std::fs::read_dir(root.join(directory)).unwrap())
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "md"))
        .map(|path| (path.clone(), std::fs::read_to_string(path).unwrap()))
        .collect()
}

#[test]
fn documents_name_commands_that_exist() {
    let (cli, invocation) = (command(), Regex::new("kubectl kapr ([a-z]+)").unwrap());
    let mut unknown = Vec::new();
    for (page, text) in pages() {
        let missing = invocation.captures_iter(&text).filter(|captures| cli.find_subcommand(&captures[1]).is_none());
        unknown.extend(missing.map(|captures| format!("{}: {}", page.display(), &captures[0])));
    }
    assert!(unknown.is_empty(), "no such command:\n{}", unknown.join("\n"));
}

/// Whether the page has a heading that GitHub gives this anchor.
fn has_anchor(page: &Path, anchor: &str) -> bool {
    let text = std::fs::read_to_string(page).unwrap();
    text.lines().filter(|line| line.starts_with('#')).any(|heading| {
        let slug = heading.trim_start_matches(['#', ' ']).to_lowercase().replace(' ', "-");
        slug.chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_')).eq(anchor.chars())
    })
}

#[test]
fn relative_links_resolve() {
    let link = Regex::new(r"\]\(([^:)#\s]*)(?:#([^)]+))?\)").unwrap();
    let mut broken = Vec::new();
    for (page, text) in pages() {
        for captures in link.captures_iter(&text) {
            let target = if captures[1].is_empty() { page.clone() } else { page.with_file_name(&captures[1]) };
            if !target.exists() || captures.get(2).is_some_and(|anchor| !has_anchor(&target, anchor.as_str())) {
                broken.push(format!("{}: {}", page.display(), &captures[0]));
            }
        }
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}
