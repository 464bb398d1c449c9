//! The names on the map of the git loop exist in the code.

use std::path::Path;

use regex::Regex;

use super::{Source, has_word, sources};

/// `name` is `Type` or `Type::item`. An item must be in a file that defines the type or its methods.
fn is_defined(name: &str, sources: &[Source]) -> bool {
    let (owner, item) = name.split_once("::").unwrap_or((name, name));
    let definition = Regex::new(&format!(r"(struct|enum|trait|type|impl(<.*>)?) {owner}\b")).unwrap();

    let files = sources.iter().filter(|source| source.layer().is_some() && definition.is_match(&source.text));
    files.flat_map(Source::code).any(|(_, line)| has_word(line, item))
}

#[test]
fn the_map_names_only_what_exists() {
    let page = std::fs::read_to_string("docs/internals/git.md").unwrap();
    let quoted = page.split('`').skip(1).step_by(2).filter(|text| !text.contains(' ')).collect::<Vec<_>>();
    let paths = quoted.iter().filter(|text| text.contains('/')).collect::<Vec<_>>();
    let names = quoted.iter().filter(|text| text.starts_with(char::is_uppercase)).collect::<Vec<_>>();
    assert!(paths.len() > 20 && names.len() > 20, "{quoted:?}");

    let sources = sources();
    let missing_paths = paths.into_iter().filter(|path| !Path::new("src").join(path).exists());
    let missing_names = names.into_iter().filter(|name| !is_defined(name, &sources));
    let missing = missing_paths.chain(missing_names).collect::<Vec<_>>();
    assert!(missing.is_empty(), "not in src: {missing:?}");
}
