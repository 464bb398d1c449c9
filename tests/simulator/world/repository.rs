//! The files of the working directory, and their git repository. Its remote is `../remote.git`.

use std::fmt::Write as _;
use std::process::Command;

use super::Shop;

pub const GIT_SETTINGS: &str =
    "[user]\nname = test\nemail = test@kapr.test\n[commit]\ngpgsign = false\n[maintenance]\nauto = false\n";

impl Shop {
    pub fn write(&self, file: &str, content: &str) {
        let path = self.directory.join(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }

    pub fn read(&self, file: &str) -> String {
        std::fs::read_to_string(self.directory.join(file)).unwrap()
    }

    #[track_caller]
    pub fn edit(&self, file: &str, from: &str, to: &str) {
        let old = self.read(file);
        assert!(old.contains(from), "{file} lacks {from}");
        self.write(file, &old.replace(from, to));
    }

    /// Writes `shop.yaml`, which git ignores, from entries such as `web requests.cpu=50m`.
    pub fn recommend(&self, entries: &[&str]) {
        let mut file = String::new();
        for entry in entries {
            let [name, list, resource, amount] = entry.split([' ', '.', '=']).collect::<Vec<_>>()[..] else {
                panic!("{entry}")
            };
            let container = format!("{{name: app, {list}: {{{resource}: {amount}}}}}");
            file += "---\napiVersion: kapr.dev/v1alpha1\nkind: Recommendation\nmetadata: {namespace: shop}\n";
            writeln!(file, "spec: {{workload: {{kind: Deployment, name: {name}}}, containers: [{container}]}}")
                .unwrap();
        }
        self.write("shop.yaml", &file);
    }

    /// Runs `git LINE`, which must succeed, and returns its output.
    #[track_caller]
    pub fn git(&self, line: &str) -> String {
        let mut git = Command::new("git");
        git.current_dir(&self.directory).args(shlex::split(line).unwrap());
        let output = git.env("GIT_COMMITTER_DATE", format!("{} +0000", self.clock.now().as_second())).output().unwrap();
        assert!(output.status.success(), "git {line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    pub fn push_all(&self) {
        for line in ["add --all", "commit -m Edit", "push origin HEAD"] {
            self.git(line);
        }
    }

    /// Continues in a new clone of the remote.
    pub fn clone_again(&mut self, flags: &str) {
        let remote = self.directory.with_file_name("remote.git");
        self.git(&format!("clone {flags} 'file://{}' ../second", remote.display()));
        self.directory.set_file_name("second");
        self.configure_git();
    }

    pub(super) fn start_repository(&self) {
        self.git("init --initial-branch=main");
        self.configure_git();
        for line in [
            "add --all",
            "commit -m Begin",
            "init --bare ../remote.git",
            "remote add origin ../remote.git",
            "push origin main",
        ] {
            self.git(line);
        }
    }

    fn configure_git(&self) {
        self.write(".git/config", &(self.read(".git/config") + GIT_SETTINGS));
        self.write(".git/info/exclude", "shop.yaml\n");
    }
}
