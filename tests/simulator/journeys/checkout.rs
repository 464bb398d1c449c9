//! The git repository of a journey.

use regex::{Captures, Regex};
use serde_json::Value;

use super::cluster::{CPU, deployment, web};
use super::journey::Journey;
use crate::command_line::text;
use crate::world::World;

impl Journey {
    /// The manifests are also on the pushed branch `main`.
    pub async fn in_clone(manifests: &[String]) -> Self {
        Self::of(manifests.iter().fold(World::new().repository(), |world, manifest| world.manifest(manifest))).await
    }

    /// The pushed branch `resize` lowers the CPU request of `web` to 50m, and leaves `api` alone.
    pub async fn on_branch() -> Self {
        let mut journey = Self::in_clone(&[web(), deployment("api", 1)]).await;
        journey.git("switch -c resize");
        journey.push_edit("cpu: 100m", "cpu: 50m");
        journey
    }

    /// Continues in a new clone of the remote.
    pub fn clone_again(&mut self, flags: &str) {
        self.record(&format!("$ git clone {flags} REMOTE second && cd second"));
        self.shop.clone_again(flags);
    }

    pub fn git(&mut self, line: &str) {
        self.shop.git(line);
        self.record(&format!("$ git {line}"));
    }

    pub fn show_last_commit(&mut self) {
        let line = "log -1 --format=%B";
        self.record(&format!("$ git {line}\n{}", self.shop.git(line)));
    }

    pub fn edit(&mut self, file: &str, from: &str, to: &str) {
        self.shop.edit(file, from, to);
        self.note(&format!("{file}: {from:?} becomes {to:?}"));
    }

    pub fn push_all(&mut self) {
        self.shop.push_all();
        self.record("$ git commit && git push");
    }

    /// Edits `web.yaml`.
    pub fn push_edit(&mut self, from: &str, to: &str) {
        self.edit("web.yaml", from, to);
        self.push_all();
    }

    pub fn committed_cpu(&self, workload: &str) -> String {
        let manifest = serde_saphyr::from_str::<Value>(&self.shop.git(&format!("show HEAD:{workload}.yaml"))).unwrap();
        text(manifest["spec"]["template"].pointer(CPU).unwrap()).to_owned()
    }

    /// They depend on the real time.
    pub fn without_commit_ids(&self, transcript: &str) -> String {
        if !self.directory.join(".git").exists() {
            return transcript.to_owned();
        }

        let commits = self.shop.git("rev-list --all --reflog") + &self.shop.git("-C ../clone rev-list --all --reflog");
        let hexadecimal = Regex::new(r"\b[0-9a-f]{7,}\b").unwrap();
        let masked = hexadecimal.replace_all(transcript, |word: &Captures<'_>| {
            let is_commit = commits.lines().any(|commit| commit.starts_with(&word[0]));
            if is_commit { "c".repeat(word[0].len()) } else { word[0].to_owned() }
        });
        masked.into_owned()
    }
}
