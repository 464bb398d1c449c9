//! Fuzz tests of the input parsers. They must not panic, and accepted values must round-trip.

use kapr::core::model::recommendation::steps::Steps;
use kapr::core::model::resources::quantity::{Bytes, Millicores};
use kapr::source::{document, set};
use proptest::prelude::*;

/// A valid text with a few random edits.
fn mutated(texts: &'static [&'static str]) -> impl Strategy<Value = String> {
    // An edit is a position, the number of characters to remove, and the text to insert.
    let change = (
        any::<prop::sample::Index>(),
        0usize..8,
        "(.|[\\x00-\\x1f]|[0-9eEkKmMiGunTP.+-]|[:\\[\\]{}&*|>'\",= \n]){0,6}",
    );
    let changes = proptest::collection::vec(change, 0..5);
    (prop::sample::select(texts), changes).prop_map(|(text, changes)| {
        let mut text = text.to_owned();
        for (at, length, replacement) in changes {
            let offsets = text.char_indices().map(|(at, _)| at).chain([text.len()]).collect::<Vec<_>>();
            let start = at.index(offsets.len());
            let end = (start + length).min(offsets.len() - 1);
            text.replace_range(offsets[start]..offsets[end], &replacement);
        }
        text
    })
}

const QUANTITIES: &[&str] =
    &["250m", "0.5", "1", "1.5Gi", "100M", "1e3", "12e-1", "1Ei", "128974848", "+1", "999999999999999999n"];
const SETS: &[&str] =
    &["app=requests.cpu=250m,limits.memory=256Mi", "side-car=limits.cpu=1.5,requests.memory=1e9", "a=requests.cpu=0"];
const STEPS: &[&str] = &["10%,25%,50%,100%", "1,100%", "3,7,50%", "1%"];
const FILES: &[&str] = &[
    "apiVersion: kapr.dev/v1alpha1\nkind: Recommendation\nmetadata: {name: web, namespace: shop}\nspec:\n  workload:\n    \
     apiVersion: apps/v1\n    kind: Deployment\n    name: web\n  containers:\n  - name: app\n    requests: {cpu: 250m, memory: 256Mi}\n  \
     policy:\n    steps: [10%, 100%]\n    pause: 1m\n    onDeferred: skip\n    maxInFlight: 3\n",
    "{\"apiVersion\": \"kapr.dev/v1alpha1\", \"kind\": \"Recommendation\", \"spec\": {\"workload\": {\"kind\": \"DaemonSet\", \
     \"name\": \"a\"}, \"containers\": [{\"name\": \"b\", \"limits\": {\"memory\": \"1Gi\"}}]}}",
    "---\na: &x {cpu: 1}\nb: *x\n---\nkind: List\nitems: []\n",
];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases * 2000 / 256))]

    #[test]
    fn quantities(text in mutated(QUANTITIES)) {
        // A parsed value must round-trip through its display form.
        if let Ok(cpu) = Millicores::parse(&text) {
            prop_assert_eq!(Millicores::parse(&cpu.to_string()).unwrap(), cpu);
        }
        if let Ok(memory) = Bytes::parse(&text) {
            prop_assert_eq!(Bytes::parse(&memory.to_string()).unwrap(), memory);
        }
    }

    #[test]
    fn sets(text in mutated(SETS)) {
        match set::parse(&text) {
            Ok((container, values)) => {
                let reparsed = set::parse(&format!("{container}={values}")).unwrap();
                prop_assert_eq!(reparsed, (container, values));
            }
            Err(error) => prop_assert!(!error.to_string().chars().any(char::is_control), "{error}"),
        }
    }

    #[test]
    fn steps(text in mutated(STEPS)) {
        if let Ok(steps) = text.parse::<Steps>() {
            prop_assert_eq!(steps.to_string().parse::<Steps>().unwrap(), steps);
        }
    }

    #[test]
    fn files(text in mutated(FILES)) {
        match document::read("file.yaml", &text, "shop") {
            Ok(parsed) => {
                for loaded in parsed.recommendations {
                    prop_assert!(!loaded.recommendation.containers().is_empty());
                }
            }
            Err(diagnostic) => {
                let shown = diagnostic.to_string();
                prop_assert!(!shown.chars().any(|c| c.is_control() && c != '\n'), "{shown}");
            }
        }
    }

    #[test]
    fn arbitrary_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
        // Any result is fine, as long as no parser panics.
        let text = String::from_utf8_lossy(&bytes);
        let _ = (Millicores::parse(&text), Bytes::parse(&text), set::parse(&text), text.parse::<Steps>());
        let _ = document::read("file.yaml", &text, "shop");
    }
}
