//! What a chart and its subcharts say about their values: the defaults, and the keys that the templates read.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use serde_json::{Value, json};

use super::RenderKey;
use super::archive::{self, Allowance, ArchiveError, Contents};
use super::capabilities::named_groups;
use super::schema::{SCHEMA, has_external_reference};
use super::template_keys::TemplateKeys;
use crate::manifest::path::{Segment, json_documents, segments};
use crate::repository::edit::probe::Probe;
use crate::repository::files::child;
use crate::repository::json::{self, JsonPath, items, key, merge_maps, string};
use crate::repository::memo::Memo;

/// Charts nested deeper than this are assumed to be a cycle.
pub(super) const MAX_DEPTH: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct Chart {
    /// Those of a subchart are below its alias.
    pub defaults: Value,
    /// The paths that templates read as `.Values.PATH`. They need not have a default.
    pub references: BTreeSet<JsonPath>,
    pub template_keys: TemplateKeys,
    /// The probe of each release. It holds renders, and so is dropped with their cache.
    pub probes: Memo<RenderKey, Arc<Probe>>,
    /// The API groups that templates may ask the cluster about.
    pub(super) api_groups: BTreeSet<String>,
    /// Validating the values would make requests.
    pub(super) has_remote_schema: bool,
    /// The templates that mention resources.
    pub templates: Vec<String>,
}

impl Chart {
    pub(super) fn read(directory: &Path) -> Result<Self, ArchiveError> {
        let mut contents = Contents::new();
        read_directory(directory, "", &mut contents)?;

        let mut chart = Self { defaults: json!({}), ..Self::default() };
        chart.add(&contents, &[], 0, &mut Allowance::default())?;
        Ok(chart)
    }

    /// Whether a key at the top of the values has a default, or a template reads it.
    pub(crate) fn has_key(&self, name: &str) -> bool {
        name == "global"
            || self.defaults.get(name).is_some()
            || self.references.iter().any(|path| path.first() == Some(&key(name)))
    }

    /// Adds a chart whose values are at `scope`.
    fn add(
        &mut self,
        contents: &Contents,
        scope: &[Segment],
        depth: usize,
        allowance: &mut Allowance,
    ) -> Result<(), ArchiveError> {
        if depth < MAX_DEPTH {
            for subchart in subcharts(contents, allowance)? {
                for inner in scopes(contents, &subchart) {
                    self.add(&subchart, &[scope, &inner].concat(), depth + 1, allowance)?;
                }
            }
        }

        // The values of a parent override those of its subcharts.
        let mut defaults = json::get(&self.defaults, scope).clone();
        merge_maps(&mut defaults, &documents(contents, "values.yaml"));
        if defaults.is_object() {
            json::set(&mut self.defaults, scope, defaults);
        }

        self.api_groups.extend(named_groups(&text(contents, "values.yaml")));
        self.has_remote_schema |= has_external_reference(&text(contents, SCHEMA));

        for (_, bytes) in contents.iter().filter(|(path, _)| path.starts_with("templates/")) {
            let text = String::from_utf8_lossy(bytes);
            self.references.extend(references(&text).map(|path| [scope, &path].concat()));
            self.template_keys.add(&text);
            self.api_groups.extend(named_groups(&text));
            if text.contains("resources") {
                self.templates.push(text.into_owned());
            }
        }
        Ok(())
    }
}

/// Reads the files that describe a chart. Links are not followed, because a clone may have any.
fn read_directory(directory: &Path, prefix: &str, contents: &mut Contents) -> io::Result<()> {
    for entry in directory.read_dir()? {
        let entry = entry?;
        let path = child(prefix, &entry.file_name().to_string_lossy());
        let file_type = entry.file_type()?;
        let is_relevant = !prefix.is_empty() || ["charts", "templates"].contains(&path.as_str());

        if file_type.is_dir() && is_relevant {
            read_directory(&entry.path(), &path, contents)?;
        } else if file_type.is_file() {
            contents.insert(path, std::fs::read(entry.path())?);
        }
    }
    Ok(())
}

/// Empty if the file is missing.
fn text<'a>(contents: &'a Contents, file: &str) -> Cow<'a, str> {
    contents.get(file).map_or_default(|bytes| String::from_utf8_lossy(bytes))
}

fn documents(contents: &Contents, file: &str) -> Vec<Value> {
    json_documents(&text(contents, file))
}

/// The directories and archives in `charts/`.
fn subcharts(contents: &Contents, allowance: &mut Allowance) -> Result<Vec<Contents>, ArchiveError> {
    let mut subcharts = Vec::new();
    for (path, bytes) in contents {
        let Some(entry) = path.strip_prefix("charts/") else { continue };
        match entry.split_once('/') {
            None if entry.rsplit('.').next() == Some("tgz") => {
                subcharts.push(archive::read(bytes.as_slice(), allowance)?);
            }
            Some((name, "Chart.yaml")) => {
                let prefix = format!("charts/{name}/");
                let files = contents.iter().filter_map(|(path, bytes)| Some((path.strip_prefix(&prefix)?, bytes)));
                subcharts.push(files.map(|(path, bytes)| (path.to_owned(), bytes.clone())).collect());
            }
            None | Some(_) => {}
        }
    }
    Ok(subcharts)
}

/// Where the values of a subchart are in those of its parent: below each of its aliases, or else below its name.
fn scopes(parent: &Contents, subchart: &Contents) -> Vec<JsonPath> {
    let metadata = documents(subchart, "Chart.yaml").into_iter().next().unwrap_or_default();
    let name = string(&metadata["name"]);

    let declarations = [documents(parent, "Chart.yaml"), documents(parent, "requirements.yaml")].concat();
    let dependencies = declarations.iter().flat_map(|document| items(&document["dependencies"]));
    let own = dependencies.filter(|dependency| dependency["name"] == name);
    let aliases = own.map(|dependency| vec![key(dependency["alias"].as_str().unwrap_or(name))]).collect::<Vec<_>>();
    if aliases.is_empty() { vec![vec![key(name)]] } else { aliases }
}

fn references(template: &str) -> impl Iterator<Item = JsonPath> {
    template.split(".Values.").skip(1).map(|rest| {
        let end = rest.find(|next: char| !next.is_alphanumeric() && !['_', '.'].contains(&next));
        segments(&rest[..end.unwrap_or(rest.len())])
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::path::dotted;
    use crate::repository::render::archive::tests::pack;
    use crate::repository::render::write;

    #[test]
    fn subcharts_are_read_below_their_aliases_whether_packed_or_not() {
        let cache = pack(&[
            ("redis/Chart.yaml", b"name: redis"),
            ("redis/values.yaml", b"{size: small, port: 1}"),
            ("redis/templates/pod.yaml", b"{{ toJson .Values.master.resources }}"),
        ]);
        let files: [(&str, &[u8]); 5] = [
            ("Chart.yaml", b"{name: web, dependencies: [{name: redis, alias: cache}, {name: redis, alias: queue}]}"),
            ("values.yaml", b"queue: {size: large}"),
            ("charts/redis-1.0.0.tgz", &cache),
            ("charts/database/Chart.yaml", b"name: db"),
            ("charts/database/values.yaml", b"replicas: 2"),
        ];
        let directory = tempfile::tempdir().unwrap();
        for (path, bytes) in files {
            write(&directory.path().join(path), bytes).unwrap();
        }

        let chart = Chart::read(directory.path()).unwrap();
        let want = json!({"cache": {"size": "small", "port": 1}, "queue": {"size": "large", "port": 1}, "db": {"replicas": 2}});
        assert_eq!(chart.defaults, want);
        let references = chart.references.iter().map(|path| dotted(path)).collect::<Vec<_>>();
        assert_eq!(references, ["cache.master.resources", "queue.master.resources"]);
    }
}
