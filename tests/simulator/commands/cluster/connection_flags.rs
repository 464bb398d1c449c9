//! Suggested commands repeat the connection flags, so that they reach the same cluster as the same user when pasted.

use super::{assert_contains, roll_out, web};
use crate::world::process::KUBECONFIG;

#[track_caller]
fn assert_repeats(text: &str, prefix: &str, verb: &str) {
    assert_contains(text, &[&format!("{prefix}{verb} deployment/web")]);
    assert_eq!(text.matches("kubectl kapr ").count(), text.matches(prefix).count(), "{text}");
    assert!(!text.contains("hunter2"), "the token is repeated: {text}");
    assert!(!text.contains("other --context"), "the context appears twice: {text}");
}

#[tokio::test(start_paused = true)]
async fn suggestions_repeat_the_kubeconfig_and_data_does_not() {
    // Only this kubeconfig has the context, whose name needs quoting.
    let kubeconfig = std::fs::read_to_string(KUBECONFIG).unwrap().replace("staging, context", "my staging, context");
    let shop = web(1).file("other", &kubeconfig).start().await;
    let path = shlex::try_quote(shop.directory.join("other").to_str().unwrap()).unwrap().into_owned();
    let flags = format!("--kubeconfig={path} --token=hunter2 '--context=my staging'");
    let prefix = format!("kubectl kapr --context 'my staging' --kubeconfig {path} --token TOKEN ");

    assert_repeats(&shop.kapr(&format!("report deploy/web {flags}")).await.exits_with(7).stderr, &prefix, "rollout");
    assert_repeats(&roll_out(&shop, &format!("--requests cpu=150m {flags}")).await.succeeds().stdout, &prefix, "adopt");
    assert_repeats(&shop.kapr(&format!("status deploy/web {flags}")).await.succeeds().stdout, &prefix, "adopt");
    for line in ["status deploy/web -o json", "export deploy/web", "job deploy/web --requests=cpu=200m"] {
        let data = shop.kapr(&format!("{line} {flags}")).await.succeeds().stdout;
        assert!(!data.is_empty() && !data.contains("--kubeconfig"), "{line}: {data}");
    }
    assert_repeats(&shop.kapr(&format!("adopt deploy/web --yes {flags}")).await.succeeds().stdout, &prefix, "commit");
}
