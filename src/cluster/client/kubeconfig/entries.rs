//! The named contexts, clusters and users of a kubeconfig. An entry is parsed only when it is used.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::cluster::client::error::ConnectError;
use crate::core::base::did_you_mean::nearest;
use crate::core::base::name_list::name_list;

/// An item of a kubeconfig's `contexts`, `clusters` or `users`.
#[derive(Default, Deserialize)]
pub(crate) struct NamedEntry {
    name: Option<String>,
    pub context: Option<Value>,
    pub cluster: Option<Value>,
    pub user: Option<Value>,
}

/// Unparsed entries of one kind, by name.
#[derive(Debug, Default)]
pub(crate) struct KubeconfigEntries(BTreeMap<String, Entry>);

#[derive(Debug)]
struct Entry {
    content: Value,
    file: PathBuf,
}

impl Entry {
    fn normalized(&self) -> Value {
        normalize(self.content.clone(), self.file.parent().unwrap_or(Path::new("")))
    }
}

/// Maximum number of names listed in an error message.
const MAX_LISTED_NAMES: usize = 12;

impl KubeconfigEntries {
    /// Adds the entries of `file`, except those whose name is already defined.
    pub(crate) fn add(
        &mut self,
        entries: Option<Vec<NamedEntry>>,
        content: fn(NamedEntry) -> Option<Value>,
        file: &Path,
    ) {
        for mut entry in entries.into_iter().flatten() {
            let name = entry.name.take().unwrap_or_default();
            self.0.entry(name).or_insert(Entry { content: content(entry).unwrap_or_default(), file: file.to_owned() });
        }
    }

    /// As in client-go, an unset name selects the entry without a name, if there is one.
    pub(super) fn or_unnamed(&self, name: Option<String>) -> Option<String> {
        name.or_else(|| self.0.contains_key("").then(String::new))
    }

    /// The names, sorted.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// The file that defines an entry.
    pub(crate) fn file(&self, name: &str) -> Option<&Path> {
        self.0.get(name).map(|entry| entry.file.as_path())
    }

    /// Every entry by name, without parsing it.
    pub(super) fn normalized(&self) -> BTreeMap<&str, Value> {
        self.0.iter().map(|(name, entry)| (name.as_str(), entry.normalized())).collect()
    }

    /// Parses an entry. A missing entry yields the default unless it is `required`.
    pub(crate) fn find<T: DeserializeOwned + Default>(
        &self,
        entry_kind: &'static str,
        name: &str,
        required: bool,
    ) -> Result<T, ConnectError> {
        let Some(entry) = self.0.get(name) else {
            if !required {
                return Ok(T::default());
            }
            let known = self.known_names(Some(name));
            return Err(ConnectError::UnknownEntry { entry_kind, name: name.to_owned(), known });
        };
        serde_json::from_value(entry.normalized()).map_err(|error| {
            // Drop the text before "expected": it quotes the value, which may be a secret.
            let reason = error.to_string();
            let reason = reason.rfind("expected ").map_or("it cannot be read", |at| &reason[at..]).to_owned();
            ConnectError::BadEntry { entry_kind, name: name.to_owned(), path: entry.file.clone(), reason }
        })
    }

    /// The names for an error message. A long list is truncated and starts with the closest match to `requested`.
    pub(crate) fn known_names(&self, requested: Option<&str>) -> String {
        let mut names: Vec<&str> = self.names().collect();
        let omitted = names.len().saturating_sub(MAX_LISTED_NAMES);
        match omitted {
            0 if names.is_empty() => "none".to_owned(),
            0 => names.join(", "),
            _ => {
                let closest = nearest(requested.unwrap_or_default(), names.iter().copied());
                names.sort_by_key(|name| Some(*name) != closest);
                name_list(names, MAX_LISTED_NAMES)
            }
        }
    }
}

/// Drops empty fields, unwraps base64, and resolves relative paths against the kubeconfig's directory.
fn normalize(content: Value, directory: &Path) -> Value {
    let Value::Object(mut fields) = content else {
        return if content.is_null() { Value::Object(serde_json::Map::new()) } else { content };
    };
    fields.retain(|_, value| !value.is_null() && value != "");
    for name in ["certificate-authority", "client-certificate", "client-key", "tokenFile"] {
        if let Some(Value::String(path)) = fields.get_mut(name) {
            *path = resolve_path(directory, path);
        }
    }
    for name in ["certificate-authority-data", "client-certificate-data", "client-key-data"] {
        if let Some(Value::String(data)) = fields.get_mut(name) {
            data.retain(|c| !c.is_ascii_whitespace());
        }
    }
    for name in ["exec", "auth-provider"] {
        if let Some(Value::Object(nested)) = fields.get_mut(name) {
            nested.retain(|_, value| !value.is_null() && value != "");
        }
    }
    if let Some(Value::Object(config)) = fields.get_mut("auth-provider").and_then(|provider| provider.get_mut("config"))
    {
        config.retain(|_, value| !value.is_null() && value != "");
    }
    // A command without a path separator is resolved through $PATH.
    if let Some(Value::String(command)) = fields.get_mut("exec").and_then(|exec| exec.get_mut("command"))
        && command.contains(std::path::MAIN_SEPARATOR)
    {
        *command = resolve_path(directory, command);
    }
    if let Some(Value::Array(variables)) = fields.get_mut("exec").and_then(|exec| exec.get_mut("env")) {
        for variable in variables.iter_mut().filter(|variable| variable.is_object() && variable["value"].is_null()) {
            variable["value"] = "".into();
        }
    }
    if let Some(Value::Array(extensions)) = fields.get_mut("extensions") {
        extensions.retain(|extension| !extension["extension"].is_null());
    }
    Value::Object(fields)
}

/// As in Go, `..` in a relative path removes the component before it, even if that is a symbolic link.
fn resolve_path(directory: &Path, path: &str) -> String {
    if Path::new(path).is_absolute() {
        return path.to_owned();
    }
    let (joined, mut resolved) = (directory.join(path), PathBuf::new());
    for component in std::path::absolute(&joined).unwrap_or(joined).components() {
        if component == Component::ParentDir {
            resolved.pop();
        } else {
            resolved.push(component);
        }
    }
    resolved.display().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncated_list_starts_with_the_closest_name() {
        let mut entries = KubeconfigEntries::default();
        let names = (0..40).map(|i| format!("team-{i:02}")).chain(["prod-eu".to_owned(), "prod-us".to_owned()]);
        let named = names.map(|name| NamedEntry { name: Some(name), ..NamedEntry::default() });
        entries.add(Some(named.collect()), |entry| entry.context, Path::new("config"));
        let known = entries.known_names(Some("prd-eu"));
        assert!(known.starts_with("prod-eu, ") && known.ends_with(" and 30 more"), "{known}");
    }
}
