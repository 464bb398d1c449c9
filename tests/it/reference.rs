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

#[test]
fn the_manual_uses_plain_words_and_sends_nobody_to_the_source() {
    let rejected = Regex::new(r"(?i)\b(stands|overtaken)\b|\]\([^)]*\.rs(#[^)]*)?\)").unwrap();
    let is_manual =
        |page: &Path| page.parent().is_some_and(|dir| dir.ends_with("guides") || dir.ends_with("reference"));

    let mut found = Vec::new();
    for (page, text) in pages().into_iter().filter(|(page, _)| is_manual(page)) {
        found.extend(rejected.find_iter(&text).map(|hit| format!("{}: {}", page.display(), hit.as_str())));
    }
    assert!(found.is_empty(), "see the glossary in CONTRIBUTING.md:\n{}", found.join("\n"));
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

/// The help and kapr's messages are in `src`, and users copy `examples`.
#[test]
fn pages_that_the_program_and_the_examples_name_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mention = Regex::new(r"\b(docs/[a-z/-]+\.(?:md|yaml))(?:#([\w-]+))?").unwrap();
    let mut paths = ["src", "templates", "examples", "krew-manifest.yaml"].map(|name| root.join(name)).to_vec();
    let mut count = 0;
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(std::fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
            continue;
        }
        for found in mention.captures_iter(&String::from_utf8_lossy(&std::fs::read(&path).unwrap())) {
            let page = root.join(&found[1]);
            let resolves = page.exists() && found.get(2).is_none_or(|anchor| has_anchor(&page, anchor.as_str()));
            assert!(resolves, "{} names {}", path.display(), &found[0]);
            count += 1;
        }
    }
    assert!(count > 0, "no file names a page");
}

/// The README links to the contents, so every page is at most two links away.
#[test]
fn the_contents_list_every_page() {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs");
    let contents = std::fs::read_to_string(docs.join("README.md")).unwrap();
    for (page, _) in pages() {
        let Ok(name) = page.strip_prefix(&docs) else { continue };
        let link = format!("]({}", name.display());
        assert!(name == Path::new("README.md") || contents.contains(&link), "docs/README.md lacks {}", name.display());
    }
}
