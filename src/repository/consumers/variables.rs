//! The variables that a script or configuration defines, and its lines with their values.

use std::collections::BTreeMap;
use std::ops::Range;

use super::statement::{MAX_LINE_BYTES, PARAMETER, VARIABLE};
use super::{listing, shell};

/// The most combinations of values for one line.
const MAX_EXPANSIONS: usize = 32;

/// The most variables that are replaced in one line, including those in the values of others.
const MAX_REPLACEMENTS: usize = 24;

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|next| next.is_ascii_alphanumeric() || next == '_')
}

/// The variable that the first of `lines` assigns or loops over, and its values.
pub(super) fn definition(lines: &[String], is_makefile: bool) -> Option<(String, Vec<String>)> {
    let line = lines[0].trim().trim_start_matches(['-', '@', ' ']);
    let list = |text: &str| {
        let items = text.split([' ', ',']).map(|item| item.trim_matches(['"', '\'', '[', ']', ':']));
        let items = items.map(|item| if item.starts_with('$') { item } else { item.trim_matches(['(', ')']) });
        items.filter(|item| !["", "\\", "do", "{"].contains(item)).map(str::to_owned).collect::<Vec<_>>()
    };
    if let Some((name, values)) = line.strip_prefix("for ").and_then(|rest| rest.split_once(" in ")) {
        let values = values.split(';').next().unwrap_or_default();
        let command = values.trim_matches([' ', '"']).strip_prefix("$(").or_else(|| values.strip_prefix('`'));
        let values = match command.filter(|command| command.contains(' ') && !command.contains("$(")) {
            Some(command) => listing::output(command, PARAMETER),
            None => list(values),
        };
        return is_name(name).then(|| (name.to_owned(), values));
    }
    if let Some((command, rest)) = line.split_once("| while ") {
        let name = rest.split(';').next()?.split(' ').rfind(|word| is_name(word))?;
        return Some((name.to_owned(), listing::output(command, PARAMETER)));
    }
    let (left, value) = line.split_once(['=', ':'])?;
    let is_yaml = line[left.len()..].starts_with(':') && !value.starts_with('=');
    let (name, value) = (left.trim_end_matches([' ', '?']).rsplit(' ').next()?, value.trim_start_matches('=').trim());
    let keywords = ["export", "local", "readonly", "const", "let", "var"];
    if !is_name(name) || left.split_whitespace().count() > 1 && !keywords.iter().any(|word| left.starts_with(word)) {
        return None;
    }
    let values = if is_yaml && is_makefile {
        return None;
    } else if left.ends_with('?') && is_parameter(name) {
        vec![PARAMETER.to_string()]
    } else if is_yaml && value.is_empty() {
        let items =
            lines[1..].iter().map_while(|item| item.trim().strip_prefix("- ").filter(|item| !item.contains(':')));
        items.flat_map(list).collect()
    } else if value.starts_with(['[', '(']) {
        list(value)
    } else if let Some(first) = word_before_next_command(value) {
        // `NAME=""; FORCE=0` only declares a name that the script's arguments fill in.
        if first.is_empty() { Vec::new() } else { vec![first] }
    } else if value.trim_matches(['"', '\'']).is_empty() && is_assigned_inside_a_line(name, &lines[1..]) {
        Vec::new()
    } else {
        vec![value.trim_end_matches(';').replace(['"', '\''], "")]
    };
    (!values.is_empty()).then(|| (name.to_owned(), values))
}

/// As in `--name) NAME=$2;;`. Such an assignment is not read, so the value is unknown.
fn is_assigned_inside_a_line(name: &str, lines: &[String]) -> bool {
    let assignment = format!(" {name}=");
    lines.iter().any(|line| line.trim_start().contains(&assignment))
}

/// The unquoted `web` of `"web"; FORCE=0`. `None` if the semicolon is part of the value.
fn word_before_next_command(value: &str) -> Option<String> {
    let (first, _) = value.split_once("; ").filter(|(first, _)| !first.contains(['(', '`']))?;
    let [word] = <[String; 1]>::try_from(shlex::split(first)?).ok()?;
    Some(word)
}

fn is_parameter(name: &str) -> bool {
    let name = name.to_lowercase();
    let mut parts = name.split(['_', '-']);
    name.parse::<u8>().is_ok_and(|position| position > 0)
        || parts.any(|part| ["env", "environment", "stage", "argv", "workspace"].contains(&part))
}

/// The first variable in a line: its range and its name.
pub(super) fn find_variable(line: &str, is_program: bool) -> Option<(Range<usize>, &str)> {
    line.match_indices(['$', '{']).find_map(|(start, _)| {
        let rest = &line[start..];
        let brackets = [("${{", '{', '}'), ("{{", '{', '}'), ("${", '{', '}'), ("$(", '(', ')'), ("{", '{', '}')];
        let Some((opening, open, close)) = brackets.into_iter().find(|(opening, ..)| rest.starts_with(opening)) else {
            let name = rest[1..].split(|next: char| !next.is_ascii_alphanumeric() && next != '_').next()?;
            return is_name(name).then(|| (start..start + 1 + name.len(), name));
        };
        let mut depth = 0;
        let end = rest.find(|next| {
            depth += i32::from(next == open) - i32::from(next == close);
            next == close && depth == 0
        })?;
        let inner = rest.get(opening.len()..end)?.trim_matches([' ', '-', '}']);
        let name = inner.split([' ', ':', '%', '#', '[', '|', '/']).next()?.rsplit('.').next()?;
        // Braces alone are a variable only in a program's format string, and a command in `$(…)` is to be read.
        let is_command = opening == "$(" && ["kubectl", "helm", "kustomize", "cat"].contains(&name) && inner != name;
        let is_variable = opening != "{" || is_program && is_name(inner);
        (is_variable && !is_command).then_some((start..start + end + 1, name))
    })
}

pub(super) fn expand(line: &str, variables: &BTreeMap<String, Vec<String>>, is_program: bool) -> Vec<String> {
    let mut line = line.to_owned();
    if line.len() > MAX_LINE_BYTES {
        return vec![line];
    } else if is_program {
        line = with_marked_variables(&line, variables);
    }
    // Each pending line has the values that were chosen so far, so that a variable has one value throughout.
    let (mut pending, mut done) = (vec![(line, BTreeMap::<String, String>::new(), 0)], Vec::new());
    while let Some((line, chosen, count)) = pending.pop() {
        let Some((range, name)) = find_variable(&line, is_program).filter(|_| count < MAX_REPLACEMENTS) else {
            done.push(line);
            continue;
        };
        let refers_to_itself = |value: &String| find_variable(value, false).is_some_and(|(_, inner)| inner == name);
        let known = variables.get(name).into_iter().flatten().filter(|value| !refers_to_itself(value));
        let mut values = known.cloned().collect::<Vec<_>>();
        // The items of a loop over a variable that holds several words.
        if values.len() == 1 && values[0].starts_with('$') && !chosen.contains_key(name) {
            let inner = find_variable(&values[0], false).filter(|(range, _)| range.len() == values[0].len());
            let inner = inner.and_then(|(_, inner)| variables.get(inner)).filter(|inner| inner.len() == 1);
            if let Some(inner) = inner.filter(|inner| inner[0].split(' ').all(|word| is_name(&word.replace('-', "_"))))
            {
                values = inner[0].split(' ').map(str::to_owned).collect();
            }
        }
        let tool = ["kubectl", "helm", "kustomize"].into_iter().find(|tool| name.eq_ignore_ascii_case(tool));
        let default = line[range.clone()].split_once(":-").map(|(_, rest)| rest.trim_end_matches('}'));
        let is_environment = || chosen.keys().any(|outer| is_parameter(outer));
        if let Some(command) =
            line[range.clone()].strip_prefix("$(").filter(|_| ["ls", "find", "wildcard"].contains(&name))
        {
            values = listing::output(command, VARIABLE);
        } else if let Some(value) = chosen.get(name).map(String::as_str).or(tool) {
            values = vec![value.to_owned()];
        } else if let Some(default) = default.filter(|_| name.parse::<u8>().is_ok() && !is_environment()) {
            // An optional argument, as in `NS=${1:-shop}`, says where the script usually deploys.
            values = vec![default.to_owned(), VARIABLE.to_string()];
        } else if shell::is_script_directory(&line[range.clone()]) {
            values = vec![format!("{VARIABLE}/.")];
        } else if values.is_empty() {
            // The default may be given here, or in `NAME=${NAME:-default}`.
            let definitions = variables.get(name).into_iter().flatten().map(String::as_str);
            values.extend(definitions.chain([&line[range.clone()]]).find_map(shell::default_path).map(str::to_owned));
            values.push(if is_parameter(name) { PARAMETER } else { VARIABLE }.to_string());
        }
        let room = MAX_EXPANSIONS.saturating_sub(pending.len() + done.len()).max(1);
        for value in values.into_iter().take(room).rev() {
            let (expanded, mut chosen) = ([&line[..range.start], &value, &line[range.end..]].concat(), chosen.clone());
            chosen.insert(name.to_owned(), value);
            pending.push((expanded, chosen, count + 1));
        }
    }
    done
}

/// Writes the variables that a line of a program uses outside strings as `${NAME}`.
fn with_marked_variables(line: &str, variables: &BTreeMap<String, Vec<String>>) -> String {
    let (mut marked, mut is_quoted) = (String::new(), false);
    for piece in line.split_inclusive(|next: char| !next.is_ascii_alphanumeric() && next != '_') {
        let name = piece.trim_end_matches(|next: char| !next.is_ascii_alphanumeric() && next != '_');
        let (separator, is_field) = (&piece[name.len()..], marked.ends_with('.'));
        if !is_quoted && !is_field && variables.contains_key(name) && !["\"", "'", "="].contains(&separator) {
            // A method is a word of its own.
            marked.extend(["${", name, "}", if separator == "." { " " } else { separator }]);
        } else {
            marked.push_str(piece);
        }
        is_quoted ^= ["\"", "'", "`"].contains(&separator);
    }
    marked
}
