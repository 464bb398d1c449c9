//! A sequence: workloads, and command lines with the life of a cluster between and during them.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Workloads are identified by their index in this list. No name is a prefix of another.
pub const NAMES: [&str; 3] = ["ash", "birch", "cedar"];
pub const SIDECAR: &str = "istio-proxy";

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Sequence {
    pub seed: u64,
    /// Minor version of Kubernetes.
    pub minor: u32,
    pub workloads: Vec<Workload>,
    /// Any subset is a valid sequence, which shrinking relies on.
    pub steps: Vec<Step>,
}

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub struct Workload {
    pub kind: Kind,
    pub replicas: usize,
    pub manager: Manager,
    /// The manifest of a StatefulSet sets this partition.
    pub partition: Option<usize>,
    /// Admission injects a sidecar, and every rollout resizes that too.
    pub has_sidecar: bool,
    /// A new container is OOM-killed at [`Values::LessMemory`].
    pub needs_memory_to_start: bool,
    pub staging: Staging,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Kind {
    Deployment,
    StatefulSet,
    DaemonSet,
}

/// What applies a workload's manifest.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Manager {
    Kubectl,
    Helm,
    /// Reapplies the manifest after every step.
    ArgoCd,
}

/// A workload in the context `staging`. Only rollouts with waves and outages reach that cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Staging {
    Absent,
    Healthy,
    CrashesAfterResize,
}

/// The values of a rollout. Manifests start with 100m and 64Mi, and a limit of 128Mi.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Values {
    LessCpu,
    OtherCpu,
    LessMemory,
    MoreOfBoth,
    /// A node fits only one such pod, so the resize of a second is deferred.
    MostOfANode,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Step {
    Kapr(Command, Vec<Disturbance>),
    /// Runs the pods of `kapr job`. An operator rolls the workload back after this many milliseconds.
    Job {
        workload: usize,
        values: Values,
        rollback_after: u64,
    },
    Life(usize, Life),
    /// Runs `status`, `report`, and `status` for this workload.
    Inspect(usize),
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Command {
    pub verb: Verb,
    pub workloads: Vec<usize>,
    /// `--timeout` in seconds, for the verbs that have it.
    pub timeout: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub enum Verb {
    Rollout(Rollout),
    Resume,
    Rollback,
    Abort,
    Adopt {
        by_label: bool,
        deploy: Option<Deploy>,
        startup: Option<Startup>,
    },
    /// An administrator applies the output.
    PersistPolicy,
    Evict {
        max_unavailable: usize,
    },
}

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub struct Rollout {
    pub values: Values,
    pub pace: Pace,
    pub persist: Option<Persist>,
    pub startup: Option<Startup>,
    pub fleet: Option<Fleet>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Pace {
    AllAtOnce,
    Canary,
    Manual,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Persist {
    Adopt,
    Template,
    Pods,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Startup {
    Pod,
    Replace,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Fleet {
    Parallel,
    /// `staging`, then `live`.
    Waves,
    /// The first context is not in the kubeconfig.
    MisspelledWaves,
}

/// What the command of `adopt -- COMMAND` does.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Deploy {
    /// Commits the values of the pods, and applies the manifests.
    Applies,
    Fails,
    /// Succeeds, but no manifest arrives.
    DoesNothing,
}

/// An event in the life of a workload in the context `live`.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub enum Life {
    /// A new image, perhaps with another CPU request in millicores. Pods of a fragile one are unready once resized.
    Release {
        cpu: Option<u32>,
        is_fragile: bool,
    },
    /// The values of the pods are committed and deployed without `adopt`.
    DeployValues,
    /// The unchanged manifest is applied.
    Sync,
    /// Deletes the pods on one node, or on all.
    Drain {
        all_nodes: bool,
    },
    Scale(usize),
    /// A pod is OOM-killed repeatedly, and is left in its crash-loop backoff.
    OomKill,
    /// A StatefulSet is deleted with `--cascade=orphan` and created again.
    Recreate,
}

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub struct Disturbance(pub When, pub Trouble);

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub enum When {
    /// Before the API server handles the process's request of this number, from 1.
    Request(usize),
    /// The same, but counts only writes.
    Write(usize),
    Millisecond(u64),
}

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub enum Trouble {
    Signal,
    Kill,
    /// Requests hang or are reset, for this long or until the command ends.
    Outage {
        in_staging: bool,
        hangs: bool,
        seconds: u64,
    },
    Life(usize, Life),
}

impl Values {
    /// The argument of `--set`.
    pub const fn change(self) -> &'static str {
        match self {
            Self::LessCpu => "app=requests.cpu=50m",
            Self::OtherCpu => "app=requests.cpu=60m",
            Self::LessMemory => "app=limits.memory=96Mi",
            Self::MoreOfBoth => "app=requests.cpu=150m,limits.memory=192Mi",
            Self::MostOfANode => "app=requests.cpu=2500m",
        }
    }
}

impl Sequence {
    /// `TYPE/NAME`.
    pub fn reference(&self, workload: usize) -> String {
        format!("{:?}/{}", self.workloads[workload].kind, NAMES[workload]).to_lowercase()
    }

    fn changes(&self, workload: usize, values: Values) -> Vec<&'static str> {
        let sidecar = self.workloads[workload].has_sidecar.then_some("istio-proxy=requests.cpu=20m");
        std::iter::once(values.change()).chain(sidecar).collect()
    }

    /// The arguments that give one workload these values.
    pub fn set_arguments(&self, workload: usize, values: Values) -> String {
        format!("{} --set {}", self.reference(workload), self.changes(workload, values).join(" --set "))
    }

    /// The command line and its standard input.
    pub fn command_line(&self, command: &Command) -> (String, String) {
        let references = command.workloads.iter().map(|workload| self.reference(*workload)).collect::<Vec<_>>();
        let (first, all) = (&references[0], references.join(" "));
        let timeout = command.timeout.map_or_default(|seconds| format!(" --timeout {seconds}s"));
        let common = "--yes -o json";
        let line = match command.verb {
            Verb::Rollout(rollout) => {
                let flags = format!("{} {common}{timeout}", rollout.flags());
                if let ([only], None) = (&command.workloads[..], rollout.fleet) {
                    return (format!("rollout {} {flags}", self.set_arguments(*only, rollout.values)), String::new());
                }
                let document = |workload: &usize| {
                    let kind = format!("{:?}", self.workloads[*workload].kind);
                    crate::command_line::recommendation(
                        &kind,
                        NAMES[*workload],
                        &self.changes(*workload, rollout.values),
                    )
                };
                return (format!("rollout -f - {flags}"), command.workloads.iter().map(document).collect());
            }
            Verb::Resume => format!("resume {all} {common}{timeout}"),
            Verb::Rollback => format!("rollback {all} {common}{timeout}"),
            Verb::Abort => format!("abort {all} {common}{timeout}"),
            Verb::Adopt { by_label, deploy, startup } => {
                let (selection, check) = (if by_label { "-l team=shop" } else { &all }, startup_flag(startup));
                let deploy = if deploy.is_some() { " --hold-timeout 15s -- deploy" } else { "" };
                format!("adopt {selection} {common}{check}{deploy}")
            }
            Verb::PersistPolicy => format!("persist policy {first}"),
            Verb::Evict { max_unavailable } => {
                format!("evict {first} --max-unavailable {max_unavailable} {common}{timeout}")
            }
        };
        (line, String::new())
    }
}

fn startup_flag(startup: Option<Startup>) -> String {
    startup.map_or_default(|mode| format!(" --verify-startup={mode:?}").to_lowercase())
}

impl Pace {
    pub fn flags(self) -> String {
        let steps = match self {
            Self::AllAtOnce => "100% --pause 0s",
            Self::Canary => "1,100% --pause 3s",
            Self::Manual => "1,100% --pause manual",
        };
        format!("--steps {steps} --min-ready 2s --resize-timeout 15s --deferred-timeout 10s")
    }
}

impl Rollout {
    fn flags(self) -> String {
        let persist = self.persist.map_or_default(|mode| format!(" --persist={mode:?}").to_lowercase());
        let fleet = match self.fleet {
            None => "",
            Some(Fleet::Parallel) => " --parallel 2 --max-failed 1",
            Some(Fleet::Waves) => " --waves staging,live --max-failed 100%",
            Some(Fleet::MisspelledWaves) => " --waves stagign,live",
        };
        format!("{}{persist}{}{fleet}", self.pace.flags(), startup_flag(self.startup))
    }
}

impl fmt::Display for Sequence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "  Kubernetes 1.{}", self.minor)?;
        for (name, workload) in NAMES.iter().zip(&self.workloads) {
            write!(f, "\n  {name}: {workload:?}")?;
        }
        self.steps.iter().try_for_each(|step| write!(f, "\n  then {step:?}"))
    }
}
