//! The manifest that `job` prints for a fleet.

use std::time::Duration;

use serde_json::Value;

use super::fleet;
use crate::command_line::{items, text};
use crate::commands::cluster::assert_contains;

const JOB: &str = "job -f all.yaml --steps=50%,100% --pause=0s --min-ready=1s --max-failed=1 --reason='less is enough'";

fn object_of(manifest: &str, kind: &str) -> Value {
    let mut objects = manifest.split("---\n").map(|text| serde_saphyr::from_str::<Value>(text).unwrap());
    objects.find(|object| object["kind"] == kind).unwrap()
}

/// Runs the Job's command for each completion index, with its mounted files in the working directory.
#[tokio::test(start_paused = true)]
async fn the_job_manifest_runs_every_workload() {
    let shop = fleet(3).start().await;
    shop.sandbox.behave("shop", "w1", |behavior| behavior.crash_after_resize = Some(Duration::from_millis(200)));
    let manifest = shop.kapr(JOB).await.succeeds().stdout;
    let spec = &object_of(&manifest, "Job")["spec"];
    assert_eq!([&spec["completions"], &spec["parallelism"], &spec["maxFailedIndexes"]], [3, 3, 1]);

    let mut codes = Vec::new();
    for index in ["0", "1", "2"] {
        let file = format!("{index}.yaml");
        shop.write(&file, text(&object_of(&manifest, "ConfigMap")["data"][&file]));
        let words = items(&spec["template"]["spec"]["containers"][0]["args"]).iter().map(text);
        let words = words.map(|word| word.replace("$(JOB_COMPLETION_INDEX)", index).replace("/fleet/", ""));
        codes.push(shop.launch().start_words(words).await);
    }
    codes.sort_unstable();
    assert_eq!(codes, [0, 0, 3]);
    assert_contains(&shop.kapr("history deploy/w0 -o json").await.succeeds().stdout, &["less is enough"]);

    // Two are done, and the values of the third are denied.
    shop.kapr(JOB).await.exits_with(7);
}

#[tokio::test(start_paused = true)]
async fn a_name_that_an_indexed_job_cannot_have_is_refused() {
    let shop = fleet(2).start().await;
    for name in ["a.b", "Fleet.one", "UPPER"] {
        shop.kapr(&format!("job -f all.yaml --name {name}")).await.exits_with(2);
    }
}
