//! The ways to remove a request or limit that was added to a text, from the largest to the smallest.
//!
//! They go by indentation, so they also reach into embedded YAML. The caller verifies each by rendering.

use std::ops::Range;
use std::sync::LazyLock;

use regex::Regex;

/// The keys of a patch that only say where it applies.
const ADDRESS_KEYS: [&str; 9] = ["apiVersion", "kind", "name", "namespace", "group", "version", "op", "path", "value"];

/// A whole block, which has taken the place of a preset, also has ephemeral storage.
const RESOURCE_WORDS: [&str; 3] = ["cpu", "mem", "ephemeral-storage"];

/// A key with a scalar value, in block or flow style.
static PAIR: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"["']?([\w./-]+)(?:["']: *|: +)["']?([^\s,{}\[\]"'|>#]+)["']?"#)
        .unwrap_or_else(|_| unreachable!("the pattern is valid"))
});

/// `text` without an entry for which `is_wanted` accepts the value, and without the parents that hold nothing else.
/// No line of `base` is removed.
pub(crate) fn candidates(text: &str, base: &str, is_wanted: &dyn Fn(&str) -> bool) -> Vec<String> {
    let lines = text.split_inclusive('\n').collect::<Vec<_>>();
    let mut found = Vec::new();
    for (index, line) in lines.iter().enumerate() {
        let pairs = PAIR
            .captures_iter(line)
            .filter(|pair| is_wanted(&pair[2]))
            .filter_map(|pair| pair.get(0))
            .collect::<Vec<_>>();
        let is_item = line.trim().strip_prefix("- ").is_some_and(is_wanted);
        if pairs.is_empty() && !is_item {
            continue;
        }
        for block in blocks_around(&lines, index).into_iter().rev() {
            if lines[block.clone()].iter().all(|line| sets_only_resources(line, is_wanted)) {
                found.push([&lines[..block.start], &lines[block.end..]].concat().concat());
            }
        }
        for rest in pairs.iter().filter_map(|pair| without_flow_entry(line, pair.range())) {
            found.push([&lines[..index], &[rest.as_str()], &lines[index + 1..]].concat().concat());
        }
    }
    found.dedup();
    found.retain(|rest| keeps_base(text, rest, base));
    found
}

/// The line, each entry or item that contains it, and its document.
fn blocks_around(lines: &[&str], index: usize) -> Vec<Range<usize>> {
    // The items of a list may have the indentation of its key.
    let depth = |at: usize| {
        let rest = lines[at].trim_start();
        let is_blank = rest.is_empty() || rest.starts_with('#');
        (!is_blank).then(|| 2 * (lines[at].len() - rest.len()) + usize::from(rest.starts_with("- ")))
    };
    let mut blocks = Vec::new();
    let mut next = Some(index);
    while let Some(start) = next {
        let following = (start + 1..lines.len()).filter(|at| depth(*at).is_some());
        let last = following.take_while(|at| depth(*at) > depth(start)).last().unwrap_or(start);
        blocks.push(start..last + 1);
        next = (0..start).rfind(|at| depth(*at).is_some() && depth(*at) < depth(start));
    }
    let is_separator = |at: &usize| lines[*at].starts_with("---");
    blocks.push(
        (0..index).rfind(is_separator).unwrap_or(0)..(index..lines.len()).find(is_separator).unwrap_or(lines.len()),
    );
    blocks
}

/// Another setting may have an effect in an environment that is not rendered.
fn sets_only_resources(line: &str, is_wanted: &dyn Fn(&str) -> bool) -> bool {
    let is_known =
        |key: &str| ADDRESS_KEYS.contains(&key) || RESOURCE_WORDS.iter().any(|word| key.to_lowercase().contains(word));
    let content = line.split('#').next().unwrap_or_default();
    let rest = PAIR.replace_all(content, " ");
    let is_structure = |word: &str| word.ends_with(':') || !word.contains(char::is_alphanumeric) || is_wanted(word);
    PAIR.captures_iter(content).all(|pair| is_known(&pair[1]))
        && rest.trim().split([' ', '{', '[', ',']).all(is_structure)
}

/// Also removes the maps that it leaves empty. `None` if nothing else is in the line.
fn without_flow_entry(line: &str, entry: Range<usize>) -> Option<String> {
    let (before, after) = (&line[..entry.start], &line[entry.end..]);
    if let Some(before) = before.trim_end().strip_suffix(',') {
        return Some([before, after].concat());
    }
    if let Some(after) = after.strip_prefix(',') {
        return Some([before, after.trim_start()].concat());
    }
    let key = before
        .trim_end()
        .strip_suffix('{')?
        .trim_end()
        .trim_end_matches(|c: char| c.is_alphanumeric() || "\":".contains(c));
    let end = line.len() - after.trim_start().strip_prefix('}')?.len();
    without_flow_entry(line, key.len()..end).or_else(|| Some([before, after].concat()))
}

/// Whether `rest` has each line and each key as often as `base` has, or at least as often as `text`.
fn keeps_base(text: &str, rest: &str, base: &str) -> bool {
    let keeps = |count: &dyn Fn(&str) -> usize| count(rest) >= count(base).min(count(text));
    let keeps_line = |line: &str| keeps(&|all| all.lines().filter(|other| *other == line).count());
    let keeps_key = |word: &&str| keeps(&|all| all.to_lowercase().matches(word).count());
    ["cpu", "mem"].iter().all(keeps_key) && base.lines().all(keeps_line)
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case("", "kind: Deployment\nspec:\n  containers:\n  - name: app\n    requests:\n      cpu: 20m\n")]
    #[case("tag: 1\n", "tag: 1\nresources:\n  requests:\n    cpu: \"20m\"\n")]
    #[case("requests:\n  memory: 1Gi\n\n# End\n", "requests:\n  memory: 1Gi\n  cpu: 20m\n\n# End\n")]
    #[case("r: {requests: {cpu: 5m}}\n", "r: {requests: {cpu: 5m}, limits: {cpu: 20m}}\n")]
    #[case("path: a\n", "path: a\npatches:\n- target: {name: web}\n  patch: |\n    - op: add\n      value: 20m\n")]
    #[case("", r#"[{"op":"add","path":"/cpu","value":"20m"}]"#)]
    fn the_largest_removal_restores_the_base(#[case] base: &str, #[case] text: &str) {
        assert_eq!(candidates(text, base, &|value| value == "20m")[0], base);
    }

    #[test]
    fn what_the_base_has_and_other_settings_stay() {
        let is_wanted = |value: &str| value == "20m";
        assert_eq!(candidates("cpu: 20m\n", "cpu: 40m\n", &is_wanted), [] as [String; 0]);
        assert_eq!(candidates("web:\n  hosts: [a]\n  cpu: 20m\n", "", &is_wanted), ["web:\n  hosts: [a]\n"]);
        assert_eq!(candidates("web:\n  debug: true\n  cpu: 20m\n", "", &is_wanted), ["web:\n  debug: true\n"]);
    }
}
