//! A secret in every input that can carry one, and every command without a terminal.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kapr::sandbox::Lifecycle;
use serde_json::json;

use crate::world::process::SIGINT;
use crate::world::{Shop, World, helm_secret};

const SECRET: &str = "hunter2";

const TEMPLATE: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  namespace: shop
  labels: {app: web, app.kubernetes.io/managed-by: Helm, helm.sh/chart: web-1.0.0}
  annotations: {meta.helm.sh/release-name: web, meta.helm.sh/release-namespace: shop}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata:
      labels: {app: web}
      annotations: {sandbox.kapr.dev/log: "login with {{ .Values.password }}"}
    spec:
      evictionResponders: [{name: acme.io/backup, priority: 10000}]
      containers:
      - name: app
        image: x
        env: [{name: PASSWORD, value: "{{ .Values.password }}"}, {name: JAVA_OPTS, value: "-Xmx32m -Dkey={{ .Values.password }}"}]
        resources:
          requests: {cpu: {{ .Values.resources.requests.cpu }}, memory: 32Mi}
          limits: {memory: 256Mi}
"#;

/// The password is beside the line that kapr edits.
const VALUES: &str = "password: hunter2-values\nresources:\n  requests:\n    cpu: 100m\n";

const THROUGH_SERVICE: [(&str, &str); 2] =
    [("KAPR_PROMETHEUS_SERVICE", "monitoring/prometheus:web"), ("KAPR_PROMETHEUS_HEADER", "X-Api-Key=hunter2-header")];

/// It is refused before any connection.
const INVALID_URL: [(&str, &str); 1] = [("KAPR_PROMETHEUS_URL", "http://ann:hunter2@127.0.0.1:99999/?token=hunter2")];

/// These run after each change, with any exit code.
const READS: [&str; 24] = [
    "status",
    "status deploy/web --verify",
    "status deploy/web -o json",
    "recommend",
    "recommend -o yaml",
    "plan deploy/web --limits memory=30Mi",
    "plan deploy/web --limits memory=200Mi -o json",
    "plan -n shop --from git",
    "job deploy/web --limits memory=200Mi",
    "history deploy/web -o json",
    "history deploy/web --run=1",
    "report",
    "report -o markdown",
    "denied -o json",
    "export deploy/web",
    "export deploy/web --format helm-values",
    "persist status deploy/web",
    "persist policy deploy/web",
    "evict deploy/web --dry-run=server",
    "check",
    "check --grant",
    "revision -f shop.yaml",
    "options",
    "rollout --help",
];

/// With their exit codes.
const CHANGES: [(&str, u8); 11] = [
    ("rollout deploy/web --limits memory=100Mi --yes", 3),
    ("allow deploy/web f973078ad8", 0),
    ("rollout deploy/web --requests cpu=150m --steps=1,100% --pause=manual --verify --yes", 9),
    ("abort deploy/web --yes", 0),
    ("rollback deploy/web --yes", 0),
    ("rollout deploy/web --requests cpu=150m --steps=1,100% --pause=manual --yes", 9),
    ("resume deploy/web --yes", 0),
    ("commit deploy/web --yes", 0),
    ("adopt deploy/web --yes --hold-timeout=20s -- helm upgrade web chart -f production.yaml", 0),
    ("commit -f shop.yaml --yes -o json", 0),
    ("commit -n shop --revert HEAD --yes", 0),
];

/// `inject` prints the manifests that it reads, and the others read none of these inputs.
const NOT_RUN: [&str; 6] = ["inject", "demo", "sandbox", "completion", "reference", "help"];

fn rendered(cpu: &str) -> String {
    TEMPLATE.replace("{{ .Values.password }}", "hunter2-values").replace("{{ .Values.resources.requests.cpu }}", cpu)
}

async fn installed_release() -> Shop {
    let world = World::new().lifecycle(Lifecycle::Controllers).prometheus().repository();
    let world = world.behavior(|pods| pods.startup_memory = Some(128 << 20));
    let world = world.file("chart/Chart.yaml", "apiVersion: v2\nname: web\nversion: 1.0.0\n");
    let shop = world.file("production.yaml", VALUES).file("chart/templates/web.yaml", TEMPLATE).start().await;

    let chart = json!({
        "metadata": {"apiVersion": "v2", "name": "web", "version": "1.0.0"},
        "templates": [{"name": "templates/web.yaml", "data": STANDARD.encode(TEMPLATE)}],
    });
    let manifest = format!("---\n# Source: web/templates/web.yaml{}", rendered("100m"));
    let config = serde_saphyr::from_str::<serde_json::Value>(VALUES).unwrap();
    let release = json!({"name": "web", "namespace": "shop", "chart": chart, "config": config, "manifest": manifest});
    shop.sandbox.apply(helm_secret(&release)).await.unwrap();
    shop.sandbox.apply_yaml(&rendered("100m")).await.unwrap();

    shop.recommend(&["web requests.cpu=200m"]);
    shop.git("switch --create resize");
    for _ in 0..5 {
        shop.settle().await;
    }
    shop
}

/// The commands that have run, and those that have failed or leaked.
#[derive(Default)]
struct Search {
    commands: BTreeSet<String>,
    faults: BTreeSet<String>,
}

impl Search {
    fn look(&mut self, place: &str, text: &str) {
        self.faults.extend(text.lines().filter(|line| line.contains(SECRET)).map(|line| format!("{place}: {line}")));
    }

    async fn run(&mut self, shop: &Shop, line: &str, variables: &[(&str, &str)], code: Option<u8>) {
        let mut launch = shop.launch();
        launch.variables.extend(variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        let sandbox = shop.sandbox.clone();
        launch.program = Some(std::sync::Arc::new(move || {
            let sandbox = sandbox.clone();
            Box::pin(async move { sandbox.apply_yaml(&rendered("150m")).await.is_ok() })
        }));

        let ended = launch.spawn(line).end().await;
        let output = ended.output;
        if code.is_some_and(|code| code != ended.code) || output.stderr.contains("Usage:") {
            self.faults.insert(format!("{line}: exit code {}: {}{}", ended.code, output.stderr, output.stdout));
        }

        self.commands.extend(line.split(' ').next().map(str::to_owned));
        self.look(line, &(output.stdout + &output.stderr));
    }

    /// Only the log of `respond` may have what its hook prints.
    async fn evict_with_a_failing_hook(&mut self, shop: &Shop) {
        let mut respond = shop.spawn("respond --name acme.io/backup --exec 'printf %s%s hunt er2 >&2; false'");
        let log = respond.handle.clone();
        let mut evict = shop.spawn(&format!("evict pod/{} --yes", shop.pod_names("web")[0]));

        // Small steps keep the paused clock from reaching a deadline while the shell runs.
        let started = Instant::now();
        let has_failed = || shop.list("evictions").iter().any(|one| one["status"].to_string().contains("exit"));
        while !has_failed() {
            assert!(started.elapsed() < Duration::from_mins(1), "the hook has not failed: {:?}", log.output());
            respond.during(evict.run_for(Duration::from_millis(10))).await;
        }
        self.look("evictions", &json!(shop.list("evictions")).to_string());

        let output = respond.during(evict.stop(SIGINT)).await.output;
        self.look("evict", &(output.stdout + &output.stderr));
        self.commands.insert("respond".to_owned());
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "needs helm"]
async fn no_command_shows_or_stores_a_secret() {
    let shop = installed_release().await;
    let mut search = Search::default();

    for (line, code) in CHANGES {
        search.run(&shop, line, &THROUGH_SERVICE, Some(code)).await;
        for line in READS {
            search.run(&shop, line, &THROUGH_SERVICE, None).await;
        }
    }
    for line in READS.into_iter().chain(CHANGES.map(|(line, _)| line)) {
        search.run(&shop, line, &INVALID_URL, None).await;
    }
    search.evict_with_a_failing_hook(&shop).await;

    search.look("records", &json!(shop.record_entries()).to_string());
    for plural in ["configmaps", "leases", "events", "evictionrequests"] {
        search.look(plural, &json!(shop.list(plural)).to_string());
    }
    search.look("commit messages", &shop.git("log --all --format=%B"));
    assert!(search.faults.is_empty(), "{}", Vec::from_iter(search.faults).join("\n"));

    let all = kapr::commands::command();
    let mut names = all.get_subcommands().filter(|command| !command.is_hide_set()).map(clap::Command::get_name);
    assert_eq!(names.find(|name| !search.commands.contains(*name) && !NOT_RUN.contains(name)), None);
}

#[tokio::test(start_paused = true)]
async fn the_log_of_a_trial_pod_is_shown_only_on_request() {
    let world = World::new().deployment("web", 2, "requests.memory=32Mi,limits.memory=256Mi");
    let world = world.with_template(&json!({"metadata": {"annotations": {"sandbox.kapr.dev/log": SECRET}}}));
    let shop = world.behavior(|pods| pods.startup_memory = Some(128 << 20)).start().await;

    for (memory, flags, is_shown) in [("100Mi", "", false), ("101Mi", "-v=1", true)] {
        let ended = shop.kapr(&format!("rollout deploy/web --limits memory={memory} --yes {flags}")).await;
        assert_eq!(ended.exits_with(3).stderr.contains(SECRET), is_shown, "{flags}");
    }
}
