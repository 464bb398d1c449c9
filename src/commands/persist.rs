//! `kubectl kapr persist`: shows, prints and removes the admission policies that persist validated values.

use std::collections::{BTreeMap, BTreeSet};

use clap::{Args, Subcommand};

use super::confirm::confirm;
use super::document::show;
use super::formats;
use super::policy_flags::persist as persist_modes;
use super::session::{Session, print, tell};
use super::status::not_found;
use super::workload_arg::{OptionalWorkloadArg, WorkloadArg};
use crate::clock::Clock;
use crate::cluster::policies::{Policies, Refused};
use crate::cluster::{Cluster, ClusterError};
use crate::core::exit::Exit;
use crate::core::journal::{Entry, Record, Validated};
use crate::core::persist::{self, Decision, Delivery, Installed, Order, Persist, Role, Template};
use crate::core::workload::{WorkloadRef, WorkloadView};
use crate::engine;
use crate::error::{CommandError, CommandResult};
use crate::render::persist_view::{self, PersistView, Policy};

/// Manage the admission policies that persist validated values
///
/// `rollout --persist` installs admission policies that write the values into the pod template at its next update.
/// These commands show them, print them for an administrator, and remove them.
#[derive(Args, Clone, Debug)]
#[command(after_help = super::examples::PERSIST)]
pub struct PersistArgs {
    #[command(subcommand)]
    pub verb: PersistVerb,
}

#[derive(Subcommand, Clone, Debug)]
pub enum PersistVerb {
    Status(StatusArgs),
    Policy(PolicyArgs),
    Clear(ClearArgs),
    Prune(PruneArgs),
}

/// Show whether the template has the values, and what each policy does
///
/// With a workload, shows its template, its policies and the result of a dry run. Without one, lists the policies.
#[derive(Args, Clone, Debug, Default)]
pub struct StatusArgs {
    #[command(flatten)]
    pub workload: OptionalWorkloadArg,
    /// List policies across all namespaces
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
}

/// Print the policies of the last validated run as YAML, for an administrator
///
/// Changes nothing. If you cannot create admission policies, an administrator can apply the output with `kubectl apply
/// -f -`.
#[derive(Args, Clone, Debug)]
pub struct PolicyArgs {
    #[command(flatten)]
    pub workload: WorkloadArg,
    /// Persistence mode, as for `rollout --persist`
    #[arg(long, value_name = "MODE", value_parser = persist_modes(), default_value = "AdmissionOnNextPodTemplateChange")]
    pub persist: Persist,
    /// Also warn users who change the workload with kubectl
    #[arg(long)]
    pub persist_warn: bool,
}

/// Remove every policy of a workload
///
/// Waits until a dry run shows that none is active. Values already in the template stay until a manifest with other
/// values is applied.
#[derive(Args, Clone, Debug)]
pub struct ClearArgs {
    #[command(flatten)]
    pub workload: WorkloadArg,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    pub yes: bool,
}

/// Remove policies that no longer have an effect
///
/// Removes a policy if its workload or binding is gone, or the manifest now has its values.
#[derive(Args, Clone, Debug)]
pub struct PruneArgs {
    /// Prune policies across all namespaces
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    pub yes: bool,
}

pub async fn run(args: &PersistArgs, session: &Session) -> CommandResult {
    match &args.verb {
        PersistVerb::Status(args) => status(args, session).await,
        PersistVerb::Policy(args) => policy(args, session).await,
        PersistVerb::Clear(args) => clear(args, session).await,
        PersistVerb::Prune(args) => prune(args, session).await,
    }
}

async fn status(args: &StatusArgs, session: &Session) -> CommandResult {
    formats::expect(&session.output.output, "persist status")?;
    let Some(reference) = args.workload.resolve(&session.connection.namespace)? else {
        let policies = explained(session, args.all_namespaces).await?;
        let table = |wide, columns| {
            if policies.is_empty() {
                tell("no kapr admission policies found\n");
                return String::new();
            }
            persist_view::list(&policies, wide, columns, session.clock.now())
        };
        return show(session, || persist_view::list_json(&policies), table);
    };
    let Some(workload) = session.find(&reference).await? else { return Err(not_found(session, &reference).await) };
    let record = session.journal(&workload).await?.record;
    let template = template(session, &reference).await?;
    let (policies, unseen) = match session.cluster.installed(Some(&reference)).await {
        Ok(installed) => (installed, None),
        Err(error @ ClusterError::Forbidden { .. }) => (Vec::new(), Some(error.to_string())),
        Err(error) => return Err(error.into()),
    };
    let view = PersistView {
        workload: &reference,
        record: &record,
        template: &template,
        policies: Policy::explain(policies, Some(&template)),
        unseen,
        next: engine::next_change(&session.cluster, &reference, &template).await,
        now: session.clock.now(),
    };
    show(session, || persist_view::json(&view), |_, columns| persist_view::detail(&view, columns))
}

async fn template(session: &Session, reference: &WorkloadRef) -> CommandResult<Template> {
    match session.cluster.template(reference).await? {
        Some(template) => Ok(template),
        None => Err(not_found(session, reference).await),
    }
}

/// Every kapr policy with its role, grouped by workload.
async fn explained(session: &Session, all: bool) -> CommandResult<Vec<Policy>> {
    let installed = session.cluster.installed(None).await?;
    let here = |policy: &Installed| all || policy.workload.namespace == session.connection.namespace;
    let mut groups = BTreeMap::<WorkloadRef, Vec<Installed>>::new();
    for policy in installed.into_iter().filter(here) {
        groups.entry(policy.workload.clone()).or_default().push(policy);
    }
    let mut out = Vec::new();
    for (workload, mut policies) in groups {
        policies.sort_by_key(|policy| policy.form);
        let template = session.cluster.template(&workload).await?;
        out.extend(Policy::explain(policies, template.as_ref()));
    }
    Ok(out)
}

async fn policy(args: &PolicyArgs, session: &Session) -> CommandResult {
    formats::expect(&session.output.output, "persist policy")?;
    let reference = args.workload.resolve(&session.connection.namespace)?;
    let workload = session.workload(&reference).await?;
    let order = order(session, &workload, args).await?;
    let template = template(session, &reference).await?;
    // Without read permission, render the policy as if none were installed.
    let installed = session.cluster.installed(Some(&reference)).await.unwrap_or_default();
    let new_pod = match (order.mode, order.owners.first()) {
        (Persist::Pods, Some(owner)) => match session.cluster.born(&reference, owner, None).await? {
            Ok(pod) => Some(pod),
            Err(Refused(reason)) => {
                return Err(CommandError::refused(format!("a new pod would be rejected: {reason}")));
            }
        },
        _ => None,
    };
    match persist::decide(&order, &template, new_pod.as_ref(), &installed) {
        Decision::Carried => tell(&format!("the template of {reference} already has these values\n")),
        Decision::Refused(reason) => return Err(CommandError::refused(reason)),
        Decision::Write { drafts } => {
            print(&drafts.iter().map(|draft| draft.text.trim_end()).collect::<Vec<_>>().join("\n---\n"))?;
            print("\n")?;
        }
    }
    Ok(Exit::Done)
}

/// The persistence request for the last validated run.
async fn order(session: &Session, workload: &WorkloadView, args: &PolicyArgs) -> CommandResult<Order> {
    let reference = &workload.reference;
    let record = session.journal(workload).await?.record;
    let Some(Validated { started, before, .. }) = record.validated() else {
        return Err(CommandError::refused(format!("{reference} has no validated run to persist"))
            .hint(format!("kubectl kapr rollout {reference} -n {} --set …", reference.namespace)));
    };
    let pods = session.cluster.pods(workload).await?.pods;
    let owners = pods.iter().filter(|pod| workload.owns(pod)).filter_map(|pod| pod.owner_uid.as_deref());
    Ok(Order {
        mode: args.persist,
        warn: args.persist_warn,
        owners: owners.map(str::to_owned).collect::<BTreeSet<_>>(),
        ..Order::of(reference, started, &session.holder.operator, &before)
    })
}

async fn clear(args: &ClearArgs, session: &Session) -> CommandResult {
    formats::expect(&session.output.output, "persist clear")?;
    let reference = args.workload.resolve(&session.connection.namespace)?;
    let workload = session.find(&reference).await?;
    if let Some(workload) = &workload {
        let record = session.journal(workload).await?.record;
        if let Some(run) = record.active() {
            let sentence = format!("run {} of {reference} has not finished", run.started.run);
            return Err(CommandError::refused(sentence)
                .hint(format!("kubectl kapr abort {reference} -n {}", reference.namespace)));
        }
    }
    let template = session.cluster.template(&reference).await?;
    let installed = session.cluster.installed(Some(&reference)).await?;
    let installed = Policy::explain(installed, template.as_ref());
    let delivery = template.as_ref().and_then(|template| template.delivery);
    let keeps = installed.iter().any(|policy| matches!(policy.role, Role::Keeping | Role::PerhapsKeeping));
    if let Some(delivery) = delivery.filter(|_| keeps) {
        tell(&comes_back(&reference, delivery));
    }
    let question = question(&reference, &installed);
    if !installed.is_empty() && !confirm(&question, args.yes)? {
        return Ok(Exit::Done);
    }
    let removed = engine::clear(&session.cluster, &reference).await?;
    if let Some(workload) = workload {
        let known = |record: &Record| Ok(record.folded.persistence.as_ref().map(|_| Entry::PersistenceCleared));
        session.note(&workload, known).await?;
    }
    for policy in &removed {
        print(&format!("{}/{} removed\n", policy.form.kind().to_lowercase(), policy.name))?;
    }
    let kept = template.and_then(|template| template.revision);
    if let (Some(revision), false) = (kept, removed.is_empty()) {
        let until = delivery.map_or("a manifest with other values is applied", Delivery::next);
        tell(&format!("the template keeps the values of revision {revision} until {until}\n"));
    }
    if removed.is_empty() {
        tell(&format!("{reference} has no kapr admission policy\n"));
    }
    Ok(Exit::Done)
}

/// The warning that, without the policy, the next sync or upgrade reverts the values.
fn comes_back(reference: &WorkloadRef, delivery: Delivery) -> String {
    let (next, source) = (delivery.next(), delivery.source());
    format!(
        "Warning: {reference} is managed by {delivery}: without the policy, {next} restores the values in {source} \
             and replaces all pods, unless {source} has these values by then\n  \
         to avoid this, update {source} and deploy it first; to print the values: kubectl kapr export {reference} -n {}\n",
        reference.namespace
    )
}

fn question(reference: &WorkloadRef, policies: &[Policy]) -> String {
    let named = policies.iter().map(|Policy { installed, role }| format!("{} ({})", installed.name, role.sentence()));
    let named = named.collect::<Vec<_>>().join("; ");
    format!("Remove the admission policies of {reference} in namespace {}: {named}.", reference.namespace)
}

async fn prune(args: &PruneArgs, session: &Session) -> CommandResult {
    formats::expect(&session.output.output, "persist prune")?;
    let mut inert = explained(session, args.all_namespaces).await?;
    inert.retain(|policy| policy.role.is_inert());
    if inert.is_empty() {
        tell("all kapr admission policies are in use\n");
        return Ok(Exit::Done);
    }
    let names = inert.iter().map(|policy| policy.installed.name.as_str()).collect::<Vec<_>>().join(", ");
    if !confirm(&format!("Remove {} unused admission policies: {names}.", inert.len()), args.yes)? {
        return Ok(Exit::Done);
    }
    for Policy { installed, role } in &inert {
        session.cluster.remove(installed.form, &installed.name).await?;
        let kind = installed.form.kind().to_lowercase();
        print(&format!("{kind}/{} removed: it {}\n", installed.name, role.sentence()))?;
    }
    Ok(Exit::Done)
}
