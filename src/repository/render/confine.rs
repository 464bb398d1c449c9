//! Resolves every reference of a kustomization before kustomize runs, so that it reads nothing outside the repository.
//!
//! The scratch copy has directories in place of links, so paths are followed as they are written.

use std::collections::BTreeSet;

use serde_json::Value;

use super::build::Manifests;
use super::tool::Tools;
use crate::manifest::kustomization::NAMES;
use crate::manifest::references::{self, Reference, Role};
use crate::repository::files::{Snapshot, child, folder, is_kustomization, join};

/// The most directories in a path. Links can form a cycle.
const MAX_DEPTH: usize = 64;

/// Why kustomize may not run. No reason quotes a reference, which may hold credentials.
pub(super) enum Obstacle {
    /// The workloads in the repository can still be approximated.
    Incomplete(String),
    Unreadable(String),
}

pub(super) fn obstacle(snapshot: Snapshot<'_>, manifests: &Manifests, tools: &Tools) -> Option<Obstacle> {
    let mut walk = Walk { snapshot, tools, visited: BTreeSet::new(), incomplete_reason: None };
    match walk.build(manifests) {
        Err(reason) => Some(Obstacle::Unreadable(reason)),
        Ok(()) => walk.incomplete_reason.map(Obstacle::Incomplete),
    }
}

/// The error of each step says why the source is unreadable.
struct Walk<'a> {
    snapshot: Snapshot<'a>,
    tools: &'a Tools,
    visited: BTreeSet<Visit>,
    incomplete_reason: Option<String>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Visit {
    kustomization: String,
    /// The kustomization that runs this one's objects as plugins.
    run_by: Option<String>,
}

impl Visit {
    fn of(kustomization: &str) -> Self {
        Self { kustomization: kustomization.to_owned(), run_by: None }
    }
}

impl Walk<'_> {
    fn build(&mut self, manifests: &Manifests) -> Result<(), String> {
        for reference in references::of_kustomization(&Value::Object(manifests.overlay.clone())) {
            self.follow(&Visit::of("a patch of its owner"), &reference)?;
        }
        let mut entries = manifests.entries.iter().chain(&manifests.components).filter(|file| is_kustomization(file));
        entries.try_for_each(|file| self.kustomization(&Visit::of(file)))
    }

    fn kustomization(&mut self, visit: &Visit) -> Result<(), String> {
        let file = &visit.kustomization;
        if !self.visited.insert(visit.clone()) {
            return Ok(());
        }
        if file.matches('/').count() > MAX_DEPTH {
            return Err("its symbolic links form a cycle".to_owned());
        }
        for document in self.documents(file) {
            if references::has_unknown_field(&document) {
                self.incomplete(format!("{file} has a field that kustomize 5 does not have"));
            }
            if visit.run_by.is_some() && !references::only_collects(&document) && self.tools.is_untrusted {
                return Err(format!("{file} changes the configuration of a plugin, whose paths are then unknown"));
            }
            references::of_kustomization(&document).iter().try_for_each(|reference| self.follow(visit, reference))?;
        }
        Ok(())
    }

    fn follow(&mut self, visit: &Visit, reference: &Reference) -> Result<(), String> {
        let file = &visit.kustomization;
        let run_by = if reference.role == Role::Plugin { Some(file.clone()) } else { visit.run_by.clone() };
        let target = reference.target.replace('\\', "/");
        let has_drive = target.as_bytes().get(1) == Some(&b':');
        let is_absolute = target.starts_with('/') || has_drive;
        let escapes = join(&self.snapshot.files.canonical(folder(file)), &target).is_none();
        if is_absolute || escapes || (reference.is_local_repository() && self.tools.is_untrusted) {
            return Err(format!("{file} refers to a path outside the repository"));
        }
        if reference.is_url() {
            return self.url(file, reference.role, run_by.is_some());
        }
        // A backslash separates directories only on Windows.
        let Some(path) = join(folder(file), &target).and(join(folder(file), &reference.target)) else {
            self.incomplete(format!("{file} refers to a path above its linked directory"));
            return Ok(());
        };
        if !reference.may_be_directory() {
            return Ok(());
        }
        if let Some(kustomization) = NAMES.iter().map(|name| child(&path, name)).find(|base| self.has(base)) {
            return self.kustomization(&Visit { kustomization, run_by });
        }
        if !self.has(&path) {
            self.incomplete(format!("in {file}, a file is missing or not tracked"));
        } else if let Some(run_by) = run_by {
            for reference in self.documents(&path).iter().flat_map(references::of_plugin) {
                self.follow(&Visit::of(&run_by), &reference)?;
            }
        }
        Ok(())
    }

    fn url(&mut self, file: &str, role: Role, is_plugin: bool) -> Result<(), String> {
        if self.tools.is_offline {
            let reason = format!("{file} has a remote base or file, and --offline is set");
            let only_adds_objects = !is_plugin && matches!(role, Role::Resource | Role::Data);
            if !only_adds_objects && self.tools.is_untrusted {
                return Err(reason);
            }
            self.incomplete(reason);
        } else if is_plugin && self.tools.is_untrusted {
            return Err(format!("{file} downloads the configuration of a plugin, whose paths are unknown"));
        }
        Ok(())
    }

    fn has(&self, file: &str) -> bool {
        self.snapshot.has(&self.snapshot.files.canonical(file))
    }

    fn documents(&mut self, file: &str) -> Vec<Value> {
        let text = self.snapshot.text(&self.snapshot.files.canonical(file));
        let documents = text.and_then(|text| references::documents(&text));
        if documents.is_none() {
            let problem =
                if self.has(file) { "has invalid YAML" } else { "is missing from a commit that kapr must render" };
            self.incomplete(format!("{file} {problem}"));
        }
        documents.unwrap_or_default()
    }

    fn incomplete(&mut self, reason: String) {
        self.incomplete_reason.get_or_insert(reason);
    }
}
