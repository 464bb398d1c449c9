//! `kubectl kapr persist`: shows, prints and removes the admission policies that persist validated values.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};

use crate::cli::args::formats;
use crate::cli::args::policy::persist as persist_modes;
use crate::cli::args::workload::{WorkloadArg, parse};
use crate::cli::session::{Session, show};
use crate::cli::ui::confirm::confirm;
use crate::cli::ui::streams::{print, write_stderr};
use crate::clock::Clock;
use crate::cluster::ClusterError;
use crate::cluster::persist::{AdmissionRejection, PolicyClient};
use crate::core::model::resources::ContainerResources;
use crate::core::model::suggestion::{Hint, command, hint};
use crate::core::model::workload::managed_by::ManagedBy;
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::record::journal::{Entry, Record};
use crate::core::record::persist::{
    self, InstalledPolicy, Persist, PersistDecision, PersistRequest, PolicyRole, TemplateResources,
};
use crate::core::rollout::command_outcome::CommandOutcome;
use crate::engine;
use crate::error::{CommandError, CommandResult};
use crate::render::persist as persist_view;
use crate::render::persist::{PersistView, PolicyWithRole};
use crate::render::prompt::Prompt;
use crate::workflows::records::not_found;
use crate::workflows::validated_values::{WorkloadState, drop_injected_sidecars};

/// Manage the admission policies that persist validated values
///
/// `rollout --persist` installs admission policies that write the values into the pod template at its next update.
/// These commands show them, print them for an administrator, and remove them.
#[derive(Args, Clone, Debug)]
#[command(after_help = crate::cli::args::examples::PERSIST)]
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
    /// The workload, as TYPE/NAME or TYPE NAME; defaults to all in the namespace
    #[arg(value_name = "TYPE/NAME", num_args = 0..=2, add = clap_complete::ArgValueCompleter::new(crate::cli::args::candidates::workloads))]
    pub workload: Vec<String>,
    /// List policies across all namespaces
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
}

/// Print the policies for the validated values as YAML, for an administrator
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

pub(crate) async fn run(args: &PersistArgs, session: &Session) -> CommandResult<CommandOutcome> {
    match &args.verb {
        PersistVerb::Status(args) => status(args, session).await.map(CommandOutcome::Reported),
        PersistVerb::Policy(args) => Box::pin(print_policies(args, session)).await,
        PersistVerb::Clear(args) => clear(args, session).await,
        PersistVerb::Prune(args) => prune(args, session).await,
    }
}

async fn status(args: &StatusArgs, session: &Session) -> CommandResult {
    formats::validate(&session.output.output, "persist status")?;
    let named = (!args.workload.is_empty()).then(|| parse(&args.workload, &session.connection.namespace));
    let Some(reference) = named.transpose()? else {
        let policies = policies_with_roles(session, args.all_namespaces).await?;
        let table = |wide, columns| {
            if policies.is_empty() {
                write_stderr("no kapr admission policies found\n");
                return String::new();
            }
            session.output.apply_no_headers(persist_view::list(&policies, wide, columns, session.clock.now()))
        };
        return show(session, || persist_view::list_json(&policies), table);
    };
    let Some(workload) = session.find_workload(&reference).await? else {
        return Err(not_found(session, &reference).await);
    };
    let record = session.journal(&workload).await?.record;
    let template = read_template(session, &reference).await?;
    let (policies, read_error) = match session.cluster.installed(Some(&reference)).await {
        Ok(installed) => (installed, None),
        Err(error @ ClusterError::Forbidden { .. }) => (Vec::new(), Some(error.to_string())),
        Err(error) => return Err(error.into()),
    };
    // The policies can be shown to a role that may not read the pods.
    let status = Box::pin(session.status_reader().get(&workload)).await;
    let view = PersistView {
        next: status.map_or_default(|status| status.next),
        flags: &session.connection_flags,
        workload: &reference,
        record: &record,
        template: &template,
        policies: PolicyWithRole::from_installed(policies, Some(&template)),
        read_error,
        pending_revision: engine::pending_revision(&session.cluster, &reference, &template).await,
        now: session.clock.now(),
    };
    let text = |_, columns| persist_view::detail(&view, columns);
    show(session, || persist_view::json(&view), text)
}

async fn read_template(session: &Session, reference: &WorkloadRef) -> CommandResult<TemplateResources> {
    match session.cluster.template(reference).await? {
        Some(template) => Ok(template),
        None => Err(not_found(session, reference).await),
    }
}

/// Every kapr policy with its role, grouped by workload.
async fn policies_with_roles(session: &Session, all_namespaces: bool) -> CommandResult<Vec<PolicyWithRole>> {
    let installed = session.cluster.installed(None).await?;
    let is_in_scope =
        |policy: &InstalledPolicy| all_namespaces || policy.workload.namespace == session.connection.namespace;
    let mut groups = BTreeMap::<WorkloadRef, Vec<InstalledPolicy>>::new();
    for policy in installed.into_iter().filter(is_in_scope) {
        groups.entry(policy.workload.clone()).or_default().push(policy);
    }
    let mut out = Vec::new();
    for (workload, mut policies) in groups {
        policies.sort_by_key(|policy| policy.policy_type);
        let template = session.cluster.template(&workload).await?;
        out.extend(PolicyWithRole::from_installed(policies, template.as_ref()));
    }
    Ok(out)
}

async fn print_policies(args: &PolicyArgs, session: &Session) -> CommandResult<CommandOutcome> {
    formats::validate(&session.output.output, "persist policy")?;
    let reference = args.workload.resolve(&session.connection.namespace)?;
    let workload = session.workload(&reference).await?;
    let request = Box::pin(persist_request(session, &workload, args)).await?;
    let template = read_template(session, &reference).await?;
    // Without read permission, render the policy as if none were installed.
    let installed = session.cluster.installed(Some(&reference)).await.unwrap_or_default();
    // In `Pods` mode, the decision also depends on the resources that admission gives a new pod.
    let new_pod = match (request.mode, request.owners.first()) {
        (Persist::Pods, Some(owner)) => match session.cluster.dry_run_create_pod(&reference, owner, None).await? {
            Ok(pod) => Some(pod),
            Err(AdmissionRejection(reason)) => {
                return Err(CommandError::refused(format!("a new pod would be rejected: {reason}")));
            }
        },
        _ => None,
    };
    match persist::decide(&request, &template, new_pod.as_ref(), &installed) {
        PersistDecision::InTemplate => write_stderr(&format!("the template of {reference} already has these values\n")),
        PersistDecision::Refused(reason) => return Err(CommandError::refused(reason)),
        PersistDecision::Write { drafts } => {
            print(&drafts.iter().map(|draft| draft.text.trim_end()).collect::<Vec<_>>().join("\n---\n"))?;
            print("\n")?;
        }
    }
    Ok(CommandOutcome::Previewed)
}

/// The persistence request for the last validated run.
async fn persist_request(
    session: &Session,
    workload: &WorkloadView,
    args: &PolicyArgs,
) -> CommandResult<PersistRequest> {
    let reference = &workload.reference;
    let record = session.journal(workload).await?.record;
    let present = WorkloadState::read(session, reference, record, true).await?;
    let (mut recommendation, run) = present.recommendation()?;
    Box::pin(present.warn_before_output(session, recommendation.containers(), &ContainerResources::new())).await;
    drop_injected_sidecars(session, &mut recommendation).await?;
    let pods = session.cluster.pods(workload).await?.pods;
    let owners = pods.iter().filter(|pod| workload.owns(pod)).filter_map(|pod| pod.owner_uid.as_deref());
    Ok(PersistRequest {
        mode: args.persist,
        warn: args.persist_warn,
        owners: owners.map(str::to_owned).collect(),
        target: recommendation.containers().clone(),
        validated: recommendation.containers().clone(),
        ..PersistRequest::of(reference, &run.started, &session.process.operator, &[])
    })
}

async fn clear(args: &ClearArgs, session: &Session) -> CommandResult<CommandOutcome> {
    formats::validate(&session.output.output, "persist clear")?;
    let reference = args.workload.resolve(&session.connection.namespace)?;
    let workload = session.find_workload(&reference).await?;
    if let Some(workload) = &workload {
        let record = session.journal(workload).await?.record;
        persist::check_can_clear(&record, &reference)?;
    }
    let template = session.cluster.template(&reference).await?;
    let installed = session.cluster.installed(Some(&reference)).await?;
    let policies = PolicyWithRole::from_installed(installed, template.as_ref());
    let managed_by = template.as_ref().and_then(|template| Some(template.deployer.as_ref()?.tool));
    let is_keeping_values =
        policies.iter().any(|policy| matches!(policy.role, PolicyRole::Keeping | PolicyRole::PerhapsKeeping));
    if let Some(managed_by) = managed_by.filter(|_| is_keeping_values) {
        session.warn(&[revert_warning(&reference, managed_by)]);
    }
    let prompt = clear_prompt(&reference, &policies);
    if !policies.is_empty() && !confirm(prompt, args.yes)? {
        return Ok(CommandOutcome::Cancelled);
    }
    let removed = engine::remove_policies(&session.cluster, &reference).await?;
    if let Some(workload) = workload {
        let clear_if_recorded =
            |record: &Record| Ok(record.compacted.persistence.is_some().then_some(Entry::PersistenceCleared));
        session.append_entry(&workload, clear_if_recorded).await?;
    }
    for policy in &removed {
        print(&format!("{}/{} removed\n", policy.policy_type.kind().to_lowercase(), policy.name))?;
    }
    if removed.is_empty() {
        write_stderr(&format!("{reference} has no kapr admission policy\n"));
    } else if let Some(revision) = template.and_then(|template| template.revision) {
        let until = managed_by.map_or("a manifest with other values is applied", ManagedBy::next_sync);
        write_stderr(&format!("the template keeps the values of revision {revision} until {until}\n"));
    }
    Ok(CommandOutcome::Written)
}

/// The warning that, without the policy, the next sync or upgrade reverts the values.
fn revert_warning(reference: &WorkloadRef, managed_by: ManagedBy) -> Hint {
    let (next_sync, source) = (managed_by.next_sync(), managed_by.source());
    let warning = format!(
        "{reference} is managed by {managed_by}: without the policy, {next_sync} restores the values in {source} and \
         replaces all pods, unless {source} has these values by then; to avoid this, update {source} and deploy it \
         first; to print the values: "
    );
    hint![warning, command("export", reference)]
}

fn clear_prompt(reference: &WorkloadRef, policies: &[PolicyWithRole]) -> Prompt {
    let descriptions = policies
        .iter()
        .map(|PolicyWithRole { installed, role }| format!("{} ({})", installed.name, role.description()));
    Prompt::new(format!("Remove the admission policies of {reference} in namespace {}.", reference.namespace))
        .fields("policies", descriptions)
}

async fn prune(args: &PruneArgs, session: &Session) -> CommandResult<CommandOutcome> {
    formats::validate(&session.output.output, "persist prune")?;
    let mut inert = policies_with_roles(session, args.all_namespaces).await?;
    inert.retain(|policy| policy.role.is_inert());
    if inert.is_empty() {
        write_stderr("no unused kapr admission policy was found\n");
        return Ok(CommandOutcome::NothingToDo);
    }
    let names = inert.iter().map(|policy| policy.installed.name.clone());
    let noun = if inert.len() == 1 { "policy" } else { "policies" };
    let prompt = Prompt::new(format!("Remove {} unused admission {noun}.", inert.len())).fields("policies", names);
    if !confirm(prompt, args.yes)? {
        return Ok(CommandOutcome::Cancelled);
    }
    for PolicyWithRole { installed, role } in &inert {
        session.cluster.remove(installed.policy_type, &installed.name).await?;
        let kind = installed.policy_type.kind().to_lowercase();
        print(&format!("{kind}/{} removed: it {}\n", installed.name, role.description()))?;
    }
    Ok(CommandOutcome::Written)
}
