//! Why a command may not begin: a sentence that names the object, and what to do next. Nothing was changed.

use super::before::{Lack, LackOf};
use super::status::command;
use super::workload::WorkloadRef;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Objection {
    pub sentence: String,
    pub hints: Vec<String>,
    /// Printed as it is: something to copy.
    pub block: Option<String>,
}

impl Objection {
    pub fn new(sentence: impl Into<String>) -> Self {
        Self { sentence: sentence.into(), hints: Vec::new(), block: None }
    }

    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hints.push(hint.into());
        self
    }
}

/// Rights that are missing, with the YAML that grants them.
pub fn lack_of(lack: &Lack) -> Objection {
    let names = lack.rights.join(", ");
    let objection = match &lack.of {
        LackOf::Adopt => {
            let sentence = format!(
                "changing the pod template requires missing permissions in namespace {:?}: {names}",
                lack.namespace
            );
            Objection::new(sentence).hint("an administrator can grant it with:")
        }
        LackOf::Work => Objection::new(format!("you may not {names} in namespace {:?}", lack.namespace))
            .hint("an administrator can grant it with:"),
        LackOf::Budgets { pod, message } => {
            let sentence = format!("pod {pod} would restart, and its PodDisruptionBudgets cannot be read: {message}");
            Objection::new(sentence).hint("an administrator can grant it with:")
        }
        LackOf::Persist { mode, workload } => {
            let (mode, namespace) = (mode.name(), &workload.namespace);
            Objection::new(format!("--persist={mode} requires missing permissions: {names}"))
                .hint(format!("validate without --persist; then `kubectl kapr persist policy {workload} -n {namespace}` prints the YAML that an administrator can apply"))
                .hint("or an administrator can grant the permissions with:")
        }
    };
    Objection { block: Some(lack.grant.clone()), ..objection }
}

pub fn no_namespace(name: &str) -> Objection {
    Objection::new(format!("there is no namespace {name}"))
        .hint("name another one with -n; kubectl get namespaces lists them")
}

pub fn not_found(workload: &WorkloadRef) -> Objection {
    let (kind, name, namespace) = (workload.kind.singular(), &workload.name, &workload.namespace);
    Objection::new(format!("{kind} {name:?} not found in namespace {namespace:?}"))
        .hint(format!("kubectl get {kind}s -n {namespace}"))
}

/// `git`: the server's version.
pub fn too_old_to_persist(git: &str, workload: &WorkloadRef) -> Objection {
    Objection::new(format!("the API server is {git}: --persist needs Kubernetes 1.36 or newer"))
        .hint("omit --persist to validate the values without persisting them")
        .hint(format!("then put them into your manifest: {}", command("export", workload)))
}

/// `who`: asks it. `found`: what speaks for a Service, and its name; `None` where Services may not be listed.
pub fn no_prometheus(who: &str, found: Option<&[(&'static str, String)]>) -> Objection {
    let objection = Objection::new(format!("{who} requires Prometheus, but none is configured"));
    let way = "pass --prometheus-url URL or --prometheus-service NAMESPACE/NAME:PORT";
    match found {
        None => objection.hint(format!("{way}; Services could not be listed to suggest one")),
        Some([]) => objection.hint(format!("{way}; no Prometheus Service was found")),
        Some(found) => found.iter().take(5).fold(objection.hint(way), |objection, (because, service)| {
            objection.hint(format!("found by {because}: --prometheus-service {service}"))
        }),
    }
}
