//! The demo scenarios: initial state, recommendation and expected outcome.

use clap::ValueEnum;

use crate::core::base::exit::Exit;
use crate::core::record::persist::Persist;
use crate::sandbox::NodeConfig;

#[derive(ValueEnum, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Scenario {
    /// A CPU limit that is too low is measured and rolled back, and then a good one passes
    #[default]
    Canary,
    /// Eleven pods are resized in three steps
    Healthy,
    /// Values are computed from two weeks of usage, then rolled out with analysis and a startup check
    Recommend,
    /// The request is larger than any node: rolled back and denied
    Infeasible,
    /// A node is full: the run waits until another workload frees capacity
    Deferred,
    /// A pod crashes after its resize: rolled back and denied
    Crash,
    /// A lower memory limit suits the running pods but breaks startup: a trial pod catches it
    Startup,
    /// A lower CPU limit throttles the pods: the analysis fails twice, so the run is rolled back and denied
    Throttled,
    /// Prometheus stops scraping during the run: the analysis is inconclusive, so the run waits for you
    NoData,
    /// Three pods are evicted gracefully, after two responders and within a disruption budget
    Evict,
    /// Twelve workloads are resized; one fails and the others continue
    Fleet,
    /// The values are written to the template without replacing any pod
    Adopt,
    /// The values are persisted: deploying the old manifest with a new image adds them to the template
    Persist,
}

/// A scenario's setup and narration.
pub(crate) struct Script {
    pub intro: &'static str,
    /// The value of `--set`.
    pub set_value: &'static str,
    /// Appended to the command line that the demo shows.
    pub extra_flags: &'static str,
    pub nodes: Vec<NodeConfig>,
    /// The CPU limit of the pod template; empty for none.
    pub cpu_limit: &'static str,
    /// Pod template annotations that control the embedded kubelet.
    pub annotations: &'static str,
    pub expected_exit: Exit,
    pub epilogue: &'static str,
}

/// CPU demand, traffic and metrics lag for the analysis scenarios.
const METRICS_ANNOTATIONS: &str =
    "{sandbox.kapr.dev/cpu-demand: 200m, sandbox.kapr.dev/request-rate: '100', sandbox.kapr.dev/metrics-lag: 1s}";

impl Scenario {
    /// The scenario's `--persist` mode.
    pub(crate) fn persist(self) -> Option<Persist> {
        match self {
            Self::Persist => Some(Persist::AdmissionOnNextPodTemplateChange),
            Self::Adopt => Some(Persist::Adopt),
            _ => None,
        }
    }

    /// Whether the scenario uses `--analyze`.
    pub(crate) const fn uses_analysis(self) -> bool {
        matches!(self, Self::Canary | Self::Throttled | Self::NoData)
    }

    /// Whether its limit is below the usage, which kapr refuses without `--force`.
    pub(crate) const fn forces(self) -> bool {
        matches!(self, Self::Canary | Self::Throttled)
    }

    /// `None` for scenarios that have their own module.
    pub(crate) fn script(self) -> Option<Script> {
        let defaults = Script {
            intro: "",
            set_value: "app=requests.cpu=250m",
            extra_flags: "",
            nodes: vec![NodeConfig::new("node-a", "8", "32Gi"), NodeConfig::new("node-b", "8", "32Gi")],
            cpu_limit: "",
            annotations: "{}",
            expected_exit: Exit::Done,
            epilogue: "",
        };
        Some(match self {
            Self::Evict | Self::Fleet | Self::Recommend => return None,
            Self::Healthy => Script {
                intro: "A recommender reports that the 11 pods request too little CPU: 100m should be 250m. \
                        Their memory limit is raised as well.",
                set_value: "app=requests.cpu=250m,limits.memory=256Mi",
                epilogue: "Every pod's status shows the new values, no pod was restarted, and no \
                           template was touched.",
                ..defaults
            },
            Self::Infeasible => Script {
                intro: "A recommendation requests 64 CPUs, more than any node of this cluster has.",
                set_value: "app=requests.cpu=64",
                expected_exit: Exit::RolledBack,
                epilogue: "The revision is on the deny-list of this workload: the same rollout is refused with \
                           exit code 7 until `kubectl kapr allow` lifts it.",
                ..defaults
            },
            Self::Deferred => Script {
                intro: "The only node is nearly full. Another workload will be scaled down while the \
                        rollout waits for capacity.",
                set_value: "app=requests.cpu=350m",
                nodes: vec![NodeConfig::new("node-a", "4", "32Gi")],
                epilogue: "Deferred is not a failure: the kubelet retries the resize until it fits, and the \
                           run waits as long as --deferred-timeout allows.",
                ..defaults
            },
            Self::Crash => Script {
                intro: "The application cannot tolerate the new values: it crashes two seconds after its \
                        resize.",
                annotations: "{sandbox.kapr.dev/crash-after-resize: 2s}",
                expected_exit: Exit::RolledBack,
                epilogue: "Only the pods of the first step were touched, and each was verified to be back at its old \
                           values.",
                ..defaults
            },
            Self::Startup => Script {
                intro: "The 11 pods use little memory, so a limit of 140Mi looks safe. But the application \
                        needs 160Mi while it starts, which an in-place resize never tests.",
                set_value: "app=limits.memory=140Mi",
                extra_flags: " --verify-startup",
                annotations: "{sandbox.kapr.dev/startup-memory: 160Mi}",
                expected_exit: Exit::RolledBack,
                epilogue: "The trial pod was OOM-killed with the new limit and started with the old one. No live \
                           pod was changed, and the revision is denied.",
                ..defaults
            },
            Self::Canary | Self::Throttled | Self::NoData => self.analysis_script(defaults),
            Self::Adopt | Self::Persist => self.persistence_script(defaults),
        })
    }

    /// The scenarios that persist the values.
    fn persistence_script(self, defaults: Script) -> Script {
        if self == Self::Adopt {
            return Script {
                intro: "The 11 pods need 250m of CPU, and so does every pod created later. \
                        Changing the template would replace all of them. kapr changes it without replacing any.",
                extra_flags: " \\\n        --persist=adopt",
                epilogue: "Where git, Argo CD, Flux or Helm owns the manifest, `kubectl kapr commit` writes the \
                           values there, and `kubectl kapr adopt … -- COMMAND` keeps the pods while they are \
                           delivered. `rollback` also reverts the template.",
                ..defaults
            };
        }
        Script {
            intro: "The 11 pods need 250m of CPU, and so does every pod created later. \
                    But the manifest in Git says 100m, and changing it would replace every pod.",
            extra_flags: " \\\n        --persist=AdmissionOnNextPodTemplateChange",
            epilogue: "No controller was installed: an admission policy in the API server set the values. `kubectl kapr \
                       persist status` shows the policy, `persist clear` removes it, and `kubectl kapr export` \
                       prints the values for the manifest in Git.",
            ..defaults
        }
    }

    /// The scenarios that query Prometheus.
    fn analysis_script(self, defaults: Script) -> Script {
        let defaults =
            Script { extra_flags: " --analyze auto", cpu_limit: "400m", annotations: METRICS_ANNOTATIONS, ..defaults };
        if self == Self::NoData {
            return Script {
                intro: "Raising the limit is harmless, but Prometheus stops scraping the pods \
                        during the rollout.",
                set_value: "app=limits.cpu=500m",
                expected_exit: Exit::Inconclusive,
                epilogue: "Missing data is never a pass, but it does not deny the revision either. The run waits \
                           until you run `resume`, `resume --skip-analysis` or `rollback`.",
                ..defaults
            };
        }
        let throttled = Script {
            intro: "The 11 pods use 200m of CPU each. kapr would refuse a limit of 120m, so force it to see the canary.",
            extra_flags: " --force --analyze auto",
            set_value: "app=limits.cpu=120m",
            expected_exit: Exit::RolledBack,
            epilogue: "The throttling was higher than allowed, and far above that of the others, \
                       and seen in two non-overlapping windows, so the analysis failed. The revision is denied.",
            ..defaults
        };
        if self != Self::Canary {
            return throttled;
        }

        Script {
            intro: "The 11 pods use 280m of CPU each, with a limit of 400m. kapr would refuse a limit of 100m. \
                    Force it, to see what the canary does with harm that nobody has foreseen.",
            set_value: "app=limits.cpu=100m",
            annotations: "{sandbox.kapr.dev/cpu-demand: 280m, sandbox.kapr.dev/request-rate: '100', sandbox.kapr.dev/metrics-lag: 1s}",
            ..throttled
        }
    }
}

/// The workload to resize. `<ANNOTATIONS>` and `<CPU_LIMIT>` are placeholders, filled from the script.
pub(crate) const WEB: &str = r"
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  replicas: 11
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}, annotations: <ANNOTATIONS>}
    spec:
      containers:
      - name: app
        image: example.com/web:1
        resources: {requests: {cpu: 100m, memory: 128Mi}, limits: {<CPU_LIMIT>memory: 192Mi}}
";
pub(crate) const WEB_REPLICAS: usize = 11;

/// The workload that fills the node in the `deferred` scenario.
pub(crate) const BATCH: &str = r"
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: batch, namespace: shop}
spec:
  replicas: 5
  selector: {matchLabels: {app: batch}}
  template:
    metadata: {labels: {app: batch}}
    spec:
      containers:
      - name: job
        image: example.com/batch:1
        resources: {requests: {cpu: 500m, memory: 128Mi}}
";
pub(crate) const BATCH_REPLICAS: usize = 5;
