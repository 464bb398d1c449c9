//! Runs the commands of a journey, and writes its transcript.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use kapr::cli::environment::Stream;
use kapr::sandbox::SandboxConfig;
use serde_json::Value;

use crate::command_line::text;
use crate::world::process::{Output, Process, Program};
use crate::world::{Shop, World};

const MAX_PROMPTS: usize = 10;

/// A [`Shop`] at a terminal. Its own methods also write to the transcript.
pub struct Journey {
    pub shop: Shop,
    transcript: String,
    /// How often the command of an `adopt` has run.
    deploys: Arc<AtomicUsize>,
}

impl Deref for Journey {
    type Target = Shop;

    fn deref(&self) -> &Shop {
        &self.shop
    }
}

impl DerefMut for Journey {
    fn deref_mut(&mut self) -> &mut Shop {
        &mut self.shop
    }
}

impl Journey {
    pub async fn of(world: World) -> Self {
        let mut shop = world.start().await;
        shop.variables.extend([("USER", "ana"), ("TERM", "dumb")].map(|(name, value)| (name.into(), value.into())));
        Self { shop, transcript: String::new(), deploys: Arc::default() }
    }

    pub async fn start(manifests: &[String]) -> Self {
        Self::on(SandboxConfig::default(), manifests).await
    }

    pub async fn on(config: SandboxConfig, manifests: &[String]) -> Self {
        Self::of(manifests.iter().fold(World::on(config), |world, manifest| world.manifest(manifest))).await
    }

    pub fn note(&mut self, event: &str) {
        self.record(&format!("# {event}"));
    }

    pub fn record(&mut self, entry: &str) {
        writeln!(self.transcript, "{}\n", entry.trim_end()).unwrap();
    }

    /// Runs `kubectl kapr LINE`, which may end with `< FILE` or `> FILE`.
    pub async fn kapr(&mut self, line: &str, expected_code: u8) -> Output {
        Box::pin(self.answering("y\n", line, expected_code)).await
    }

    /// Answers each prompt with `n`.
    pub async fn decline(&mut self, line: &str, expected_code: u8) {
        Box::pin(self.answering("n\n", line, expected_code)).await;
    }

    pub async fn answering(&mut self, answer: &str, line: &str, expected_code: u8) -> Output {
        let deploys_before = self.deploys();
        let (code, output) = self.spawn(line, answer).finish().await;
        if let Some((_, file)) = line.split_once(" > ") {
            self.write(file, &output.stdout);
        }

        let deploy = if self.deploys() > deploys_before { "; the command after -- has run" } else { "" };
        self.record(&format!("$ kubectl kapr {line}\n{}[exit {code}{deploy}]", output.screen));
        assert_eq!(code, expected_code, "{line}");
        output
    }

    /// The last JSON document of a command that is left out of the transcript.
    pub async fn json(&mut self, line: &str) -> Value {
        let (_, output) = self.spawn(&format!("{line} -o json"), "").finish().await;
        serde_json::Deserializer::from_str(&output.stdout).into_iter().last().expect(&output.stderr).unwrap()
    }

    /// The last object of each kind that `job` prints.
    pub async fn job(&mut self, arguments: &str) -> BTreeMap<String, Value> {
        let output = self.kapr(&format!("job {arguments} > job.yaml"), 0).await;
        let objects = serde_saphyr::from_multiple::<Value>(&output.stdout).unwrap();
        objects.into_iter().map(|object| (text(&object["kind"]).to_owned(), object)).collect()
    }

    /// Starts a command that is left out of the transcript.
    pub fn spawn(&mut self, line: &str, answer: &str) -> Process {
        let mut launch = self.launch().answering(&answer.repeat(MAX_PROMPTS));
        launch.program = line.split_once(" -- ").map(|(_, command)| self.program(command));

        let mut words = shlex::split(line).unwrap();
        if let [.., operator, file] = &words[..]
            && ["<", ">"].contains(&operator.as_str())
        {
            let redirected = if operator == "<" { Stream::Stdin } else { Stream::Stdout };
            launch.terminals.retain(|stream| *stream != redirected);
            if redirected == Stream::Stdin {
                launch.stdin = if file == "/dev/null" { String::new() } else { self.read(file) };
            }
            words.truncate(words.len() - 2);
        }
        launch.start_words(words.into_iter())
    }

    /// `./deploy` applies `web.yaml`, `false` fails, and any other command does nothing.
    fn program(&self, command: &str) -> Program {
        let manifest = (command == "./deploy").then(|| self.read("web.yaml"));
        let succeeds = command != "false";
        let sandbox = self.sandbox.clone();
        let deploys = self.deploys.clone();
        Arc::new(move || {
            deploys.fetch_add(1, Ordering::Relaxed);
            let sandbox = sandbox.clone();
            let manifest = manifest.clone();
            Box::pin(async move {
                if let Some(manifest) = manifest {
                    sandbox.apply_yaml(&manifest).await.unwrap();
                }
                succeeds
            })
        })
    }

    pub fn deploys(&self) -> usize {
        self.deploys.load(Ordering::Relaxed)
    }

    /// Without what differs between machines and runs.
    pub fn transcript(&self) -> String {
        let home = self.home.path().canonicalize().unwrap();
        let transcript = self.transcript.replace(home.to_str().unwrap(), "~");
        // A long temporary directory gets a line of its own.
        let transcript = transcript.replace("\n~/", " ~/");
        self.without_commit_ids(&transcript.replace(env!("CARGO_PKG_VERSION"), "VERSION"))
    }
}

impl Drop for Journey {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{}", self.transcript);
        }
    }
}
