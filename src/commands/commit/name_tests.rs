//! A name stays the same name on its way to the next program.

use proptest::prelude::*;
use serde_json::{Value, json};

use crate::core::model::resources::ContainerResources;
use crate::core::review::proposal::Proposal;
use crate::core::testing::{containers, workload};
use crate::manifest::job::FleetJob;
use crate::manifest::layout::Layout;
use crate::manifest::path::json_documents;
use crate::render::term::text::{refspec_word, sanitize, shell_quote};
use crate::repository::config::RepositoryConfig;

const PARTS: [&str; 22] = [
    "web",
    " ",
    "'",
    "\"",
    ",",
    "$",
    "$$",
    "$(USER)",
    "-",
    "+",
    ":",
    "#",
    "`",
    "&",
    "*",
    "=",
    "yes",
    "e\u{301}",
    "น้ำ",
    "कुछ",
    "\u{1112}\u{1161}",
    "می\u{200c}ر",
];

fn any_name() -> impl Strategy<Value = String> {
    prop::collection::vec(prop::sample::select(&PARTS[..]), 1..5).prop_map(|parts| parts.concat())
}

/// The arguments that a program gets from these words, as a screen shows them.
#[cfg(unix)]
fn through_shell(words: &[String]) -> Vec<String> {
    let script = format!("printf '%s\\n' {}", sanitize(&words.join(" ")));
    let output = crate::program::command("sh").args(["-c", &script]).output().unwrap();
    String::from_utf8(output.stdout).unwrap().lines().map(str::to_owned).collect()
}

/// The rule of the kubelet, for a container with one variable.
fn expand(argument: &str) -> String {
    argument.split("$$").map(|part| part.replace("$(USER)", "job")).collect::<Vec<_>>().join("$")
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases * 4))]

    #[cfg(unix)]
    #[test]
    fn a_printed_command_has_the_name(name in any_name()) {
        let arguments = through_shell(&[shell_quote(&name), refspec_word(&name)]);
        prop_assert_eq!(&arguments[0], &name);

        prop_assert!(!arguments[1].starts_with(['+', '-']));
        prop_assert_eq!(arguments[1].trim_start_matches("refs/heads/"), name);
    }

    #[test]
    fn a_trailer_has_the_name(name in any_name()) {
        let file = format!("a{name}.yaml");
        let proposal = Proposal {
            commit: "0a1b".to_owned(),
            workload: workload("").reference,
            values: containers(&[("app", "requests.cpu=50m")]),
            replaced: ContainerResources::new(),
            uid: String::new(),
            from: name.clone(),
            file: Some(file.clone()),
        };

        let read = Proposal::in_message("0a1b", &proposal.trailers()).remove(0);
        prop_assert!(read.is_from(&name));
        prop_assert_eq!(read.file, Some(file));
    }

    #[test]
    fn a_declaration_has_the_name_or_is_refused(name in any_name()) {
        let file = format!("{name}.yaml");
        let config: RepositoryConfig =
            serde_json::from_value(json!({"releases": [{"name": "web", "chart": "chart", "valuesFiles": [file]}]})).unwrap();

        match config.to_text(&RepositoryConfig::default(), "", Layout::default()) {
            Ok(text) => prop_assert_eq!(RepositoryConfig::read(&text).unwrap(), config),
            Err(_) => prop_assert!(name.contains(':')),
        }
    }

    #[test]
    fn a_job_has_the_reason(reason in any_name()) {
        let job = FleetJob { name: "resize", namespace: "shop", image: "kapr", parallel: 1, max_failed: 0, reason: Some(&reason), force: false, known_rollback: jiff::Timestamp::UNIX_EPOCH, recommendations: vec![json!({})] };
        let documents = json_documents(&job.yaml());
        let arguments = &documents.last().unwrap()["spec"]["template"]["spec"]["containers"][0]["args"];
        let last = arguments.as_array().unwrap().last().and_then(Value::as_str).unwrap();
        prop_assert_eq!(expand(last), format!("--reason={reason}"));
    }
}
