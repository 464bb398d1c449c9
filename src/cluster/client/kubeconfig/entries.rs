//! The named contexts, clusters and users of a kubeconfig. An entry is parsed only when it is used.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::cluster::client::error::ConnectError;
use crate::core::did_you_mean::nearest;

/// An item of a kubeconfig's `contexts`, `clusters` or `users`.
#[derive(Deserialize)]
pub(crate) struct NamedEntry {
    pub name: String,
    #[serde(alias = "context", alias = "cluster", alias = "user")]
    pub entry: Option<Value>,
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
    pub(crate) fn add(&mut self, entries: Option<Vec<NamedEntry>>, file: &Path) {
        for NamedEntry { name, entry } in entries.into_iter().flatten() {
            self.0.entry(name).or_insert(Entry { content: entry.unwrap_or_default(), file: file.to_owned() });
        }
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
                format!("{} and {omitted} more", names[..MAX_LISTED_NAMES].join(", "))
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
            *path = directory.join(&path).display().to_string();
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
        *command = directory.join(&command).display().to_string();
    }
    Value::Object(fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncated_list_starts_with_the_closest_name() {
        let mut entries = KubeconfigEntries::default();
        let names = (0..40).map(|i| format!("team-{i:02}")).chain(["prod-eu".to_owned(), "prod-us".to_owned()]);
        entries.add(Some(names.map(|name| NamedEntry { name, entry: None }).collect()), Path::new("config"));
        let known = entries.known_names(Some("prd-eu"));
        assert!(known.starts_with("prod-eu, ") && known.ends_with(" and 30 more"), "{known}");
    }
}
