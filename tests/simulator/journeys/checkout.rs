//! The git repository of a journey.

use std::process::Command;

use regex::{Captures, Regex};
use serde_json::Value;

use super::cluster::{CPU, deployment, web};
use super::journey::Journey;
use crate::command_line::text;
use crate::months::GIT_SETTINGS;

impl Journey {
    /// The manifests are also on the pushed branch `main`.
    pub async fn in_clone(manifests: &[String]) -> Self {
        let journey = Self::start(manifests).await;
        journey.quiet_git("init --initial-branch=main");
        journey.configure_git();
        for line in [
            "add --all",
            "commit -m Begin",
            "init --bare ../remote.git",
            "remote add origin ../remote.git",
            "push origin main",
        ] {
            journey.quiet_git(line);
        }
        journey
    }

    /// The pushed branch `resize` lowers the CPU request of `web` to 50m, and leaves `api` alone.
    pub async fn on_branch() -> Self {
        let mut journey = Self::in_clone(&[web(), deployment("api", 1)]).await;
        journey.git("switch -c resize");
        journey.push_edit("cpu: 100m", "cpu: 50m");
        journey
    }

    fn configure_git(&self) {
        self.write(".git/config", &(self.read(".git/config") + GIT_SETTINGS));
        self.write(".git/info/exclude", "shop.yaml\n");
    }

    /// Continues in a new clone of the remote.
    pub fn clone_again(&mut self, flags: &str) {
        self.record(&format!("$ git clone {flags} REMOTE second && cd second"));
        let remote = self.directory.with_file_name("remote.git");
        self.quiet_git(&format!("clone {flags} 'file://{}' ../second", remote.display()));
        self.directory.set_file_name("second");
        self.configure_git();
    }

    pub fn git(&mut self, line: &str) {
        self.quiet_git(line);
        self.record(&format!("$ git {line}"));
    }

    pub fn show_last_commit(&mut self) {
        let line = "log -1 --format=%B";
        self.record(&format!("$ git {line}\n{}", self.quiet_git(line)));
    }

    pub fn quiet_git(&self, line: &str) -> String {
        let mut git = Command::new("git");
        git.current_dir(&self.directory).args(shlex::split(line).unwrap());
        let output = git.env("GIT_COMMITTER_DATE", format!("{} +0000", self.clock.now().as_second())).output().unwrap();
        assert!(output.status.success(), "git {line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    pub fn edit(&mut self, file: &str, from: &str, to: &str) {
        let old = self.read(file);
        assert!(old.contains(from), "{file} lacks {from}");
        self.write(file, &old.replace(from, to));
        self.note(&format!("{file}: {from:?} becomes {to:?}"));
    }

    pub fn push_all(&mut self) {
        for line in ["add --all", "commit -m Edit", "push origin HEAD"] {
            self.quiet_git(line);
        }
        self.record("$ git commit && git push");
    }

    /// Edits `web.yaml`.
    pub fn push_edit(&mut self, from: &str, to: &str) {
        self.edit("web.yaml", from, to);
        self.push_all();
    }

    pub fn committed_cpu(&self, workload: &str) -> String {
        let manifest = serde_saphyr::from_str::<Value>(&self.quiet_git(&format!("show HEAD:{workload}.yaml"))).unwrap();
        text(manifest["spec"]["template"].pointer(CPU).unwrap()).to_owned()
    }

    /// They depend on the real time.
    pub fn without_commit_ids(&self, transcript: &str) -> String {
        if !self.directory.join(".git").exists() {
            return transcript.to_owned();
        }

        let commits =
            self.quiet_git("rev-list --all --reflog") + &self.quiet_git("-C ../clone rev-list --all --reflog");
        let hexadecimal = Regex::new(r"\b[0-9a-f]{7,}\b").unwrap();
        let masked = hexadecimal.replace_all(transcript, |word: &Captures<'_>| {
            let is_commit = commits.lines().any(|commit| commit.starts_with(&word[0]));
            if is_commit { "c".repeat(word[0].len()) } else { word[0].to_owned() }
        });
        masked.into_owned()
    }
}
