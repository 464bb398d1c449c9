//! `kubectl kapr job`: prints a Job, with its RBAC objects, that runs a fleet rollout inside the cluster.
//!
//! - The Job's parallelism does not grow with `--verify`.
//! - A deleted or evicted Job pod is replaced, and resumes its run. Unexpected errors are retried up to
//!   `backoffLimitPerIndex`. A retry is refused if the Job's run was rolled back, aborted or superseded in the
//!   meantime.
//! - A `rollback` after the manifest was printed ends the Job's work on that workload, even if another user started the
//!   run. Print a new manifest to try again.

mod rbac;

use std::collections::BTreeMap;

use clap::Args;
use jiff::Timestamp;

use crate::cli::args::formats;
use crate::cli::args::global::DEFAULT_HEADING;
use crate::cli::args::recommendation::RecommendationArgs;
use crate::cli::args::rollout::{ForceArg, RolloutArgs};
use crate::cli::session::Session;
use crate::cli::ui::progress;
use crate::cli::ui::streams::{inform, note, print, warn};
use crate::clock::Clock as _;
use crate::cluster::rbac::Grantee;
use crate::core::analysis::source::PrometheusSource;
use crate::core::base::digest::hex_digest;
use crate::core::base::exit::Exit;
use crate::core::model::recommendation::is_valid_name;
use crate::core::model::suggestion::{Suggestion, hint};
use crate::core::preflight::RunSpec;
use crate::core::preflight::default_checks::Needs;
use crate::core::record::journal::Nature;
use crate::core::record::run::pause::Pause;
use crate::core::rollout::fleet::{MaxFailed, Parallel, common_cause};
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::manifest::export::Export;
use crate::manifest::job::{FleetJob, JOB_LABEL};
use crate::metrics;
use crate::render::term::text::plural;
use crate::workflows::fleet;
use crate::workflows::pipeline::Clusters;
use crate::workflows::targets::resolve;

/// The image that the release workflow pushes. A build from source uses the name that `release/image` tags.
const DEFAULT_IMAGE: &str = match option_env!("KAPR_RELEASE_IMAGE") {
    Some(image) => image,
    None => concat!("kubectl-kapr:", env!("CARGO_PKG_VERSION")),
};

/// The pods of an Indexed Job have the hostname `NAME-INDEX`, which must fit in 63 characters.
const MAX_JOB_NAME_LEN: usize = 52;

/// Print a Job that rolls out many workloads from inside the cluster
///
/// Prints a `ServiceAccount` with its permissions, the recommendations, and an Indexed Job with one index per workload
/// to change. Pipe it to `kubectl apply -f -`, or keep it in git. The Job counts completed and failed workloads, and
/// `kubectl kapr status -A` shows the state of each. Changes nothing.
#[derive(Args, Clone, Debug)]
#[command(after_help = crate::cli::args::examples::JOB)]
pub struct JobArgs {
    #[command(flatten)]
    pub recommendation: RecommendationArgs,
    #[command(flatten)]
    pub git: crate::cli::args::git::GitArgs,
    #[command(flatten)]
    pub force: ForceArg,
    /// The number of workloads to process concurrently; auto is a tenth of them, from 4 to 32
    #[arg(long, help_heading = DEFAULT_HEADING, value_name = "N|auto", default_value = "auto")]
    pub parallel: Parallel,
    /// End the Job once more workloads than this have failed; refused and partially resized ones count too
    #[arg(long, help_heading = DEFAULT_HEADING, value_name = "N|P%", default_value = "0")]
    pub max_failed: MaxFailed,
    /// Continue until at least five workloads, and more than a quarter of all, have failed
    #[arg(long, help_heading = DEFAULT_HEADING, conflicts_with = "max_failed")]
    pub keep_going: bool,
    /// A kapr image that the nodes can pull (release/image builds one)
    #[arg(long, help_heading = DEFAULT_HEADING, value_name = "IMAGE", default_value = DEFAULT_IMAGE)]
    pub image: String,
    /// The name of the Job; by default it is derived from the recommendations and flags
    #[arg(long, help_heading = DEFAULT_HEADING, value_name = "NAME")]
    pub name: Option<String>,
    /// A reason to store with each run
    #[arg(long, help_heading = DEFAULT_HEADING, value_name = "TEXT")]
    pub reason: Option<String>,
}

impl JobArgs {
    fn rollout(&self) -> RolloutArgs {
        let (recommendation, git) = (self.recommendation.clone(), self.git.clone());
        RolloutArgs { recommendation, git, force: self.force, ..RolloutArgs::default() }
    }

    fn failure_budget(&self, workloads: usize) -> usize {
        if self.keep_going { common_cause::fixed_budget(workloads) } else { self.max_failed.resolve(workloads) }
    }
}

fn validate_name(args: &JobArgs) -> CommandResult<()> {
    if let Some(name) = args.name.as_ref().filter(|name| !is_valid_name(name, MAX_JOB_NAME_LEN) || name.contains('.')) {
        let message =
            format!("--name {name:?}: lower-case letters, digits and '-' only, at most {MAX_JOB_NAME_LEN} characters");
        return Err(CommandError::usage(message));
    }
    Ok(())
}

pub(crate) async fn run(args: &JobArgs, session: Session) -> CommandResult {
    let clusters = Clusters::single(session);
    let session = &clusters.sessions[0];
    formats::validate(&session.output.output, "job")?;
    validate_name(args)?;
    let rollout = args.rollout();
    let (targets, coverage) = Box::pin(resolve(&rollout, &clusters)).await?;
    if coverage.is_partial && !rollout.selection().is_listed() {
        return Err(
            CommandError::refused("the Job would lack some of the branch's values").hint("name the workloads for it")
        );
    }
    let (pending, warnings) = fleet::preview::pending_specs(targets, &clusters).await;
    let (mut specs, mut needs): (Vec<_>, Vec<_>) = pending.into_iter().unzip();
    session.warn(&warnings);
    if specs.is_empty() {
        let reason =
            if warnings.is_empty() { "no workload needs a change" } else { "every workload with a change is refused" };
        return Err(CommandError::refused(format!("{reason}, so no Job is needed")));
    }
    let discovery = discover_prometheus(session, &mut specs, &needs);
    inform(&progress::during(session.mode(), "discovering Prometheus", None, discovery).await?);
    rbac::drop_impossible_trials(session, &specs, &mut needs).await;
    let recommendations = specs.iter().map(recommendation_document).collect::<CommandResult<Vec<_>>>()?;
    // The Job controller can only count a paused run as a failed index, which must not stop the other workloads.
    let paused = specs.iter().filter(|spec| spec.policy.pause == Pause::Manual);
    let max_failed = args.failure_budget(specs.len()).saturating_add(paused.clone().count()).min(specs.len());
    if let Some(resume) = Suggestion::kapr("resume").on_each(paused.map(|spec| &spec.recommendation.workload)) {
        let resume = session.connection_flags.show(resume);
        note(format!(
            "with --pause manual the Job runs only the first step. It counts each paused workload (exit code 9) as \
             a failed index, so --max-failed is raised to {max_failed}. Approve the next steps with `{resume}`"
        ));
    }
    let force = args.force.force || is_revert(&needs);
    let known_rollback = last_rollback(session, &specs).await;
    let name = args.name.clone().unwrap_or_else(|| {
        // The hash covers every immutable field, so other flags yield a new Job and `kubectl apply` does not fail.
        let text = format!("{recommendations:?} {} {max_failed} {:?} {known_rollback}", args.image, args.reason);
        format!("kapr-{}", hex_digest(if force { text + " --force" } else { text }, 8))
    });
    let job = FleetJob {
        name: &name,
        namespace: &session.connection.namespace,
        image: &args.image,
        parallel: args.parallel.resolve(specs.len()).min(specs.len()),
        max_failed,
        reason: args.reason.as_deref(),
        force,
        known_rollback,
        recommendations,
    };
    print_manifest(&job, &specs, &needs)?;
    Ok(if coverage.is_partial { Exit::PartiallyDone } else { Exit::Done })
}

fn print_manifest(job: &FleetJob<'_>, specs: &[RunSpec], needs: &[Needs]) -> CommandResult<()> {
    let FleetJob { name, image, .. } = job;
    let (count, namespace) = (plural(specs.len(), "recommendation"), job.namespace);
    let header = format!(
        "# Rolls out {count}. To watch: kubectl get job {name} -n {namespace}\n# To remove it: kubectl delete -f with this \
         file. Its image: {image}\n"
    );
    let account = format!("system:serviceaccount:{}:{name}", job.namespace);
    let id = job.id();
    let grantee = Grantee { user: &account, label: Some((JOB_LABEL, &id)) };
    print(&format!("{header}{}---\n{}", rbac::manifests(specs, needs, grantee), job.yaml()))?;

    let kinds = "jobs,configmaps,serviceaccounts,roles,rolebindings,clusterroles,clusterrolebindings";
    let delete = Suggestion::kubectl("delete").operand(kinds).in_all_namespaces();
    let delete = delete.with_flags(&format!(" -l {JOB_LABEL}={id}"));
    note(hint!["the Job's roles stay after it ends; to remove everything: ", delete]);
    if !image.contains('/') {
        note(format!("the nodes need the image {image}; --image names one in your registry"));
    }
    Ok(())
}

/// An undo gets no refusal and no default check, and `--force` is the only way to tell that to a Job.
fn is_revert(needs: &[Needs]) -> bool {
    needs.iter().any(|one| one.nature == Nature::Revert) && needs.iter().all(|one| one.nature != Nature::Decrease)
}

/// When a rollback of any of the workloads last ended. Unlike the present time, that gives the same manifest twice.
async fn last_rollback(session: &Session, specs: &[RunSpec]) -> Timestamp {
    let mut last = Timestamp::UNIX_EPOCH;
    for spec in specs {
        // The Job may read more than the user who prints it.
        let Ok(found) = session.cluster.get_cached(&spec.recommendation.workload).await else {
            return session.clock.now();
        };
        let Some(workload) = found else { continue };
        let Ok(record) = session.record(&workload).await else { return session.clock.now() };
        last = record.last_requested_rollback().map_or(last, |rollback| last.max(rollback.ended));
    }
    last
}

/// Sets the Prometheus of each recommendation that needs one, and returns the notices. The Job cannot list Services to
/// discover it, and its RBAC objects must name the namespace of that Prometheus.
async fn discover_prometheus(session: &Session, specs: &mut [RunSpec], needs: &[Needs]) -> CommandResult<Vec<String>> {
    let mut notices = Vec::new();
    let mut unchecked = BTreeMap::<_, Vec<_>>::new();
    for (spec, needs) in specs.iter_mut().zip(needs) {
        if spec.policy.analysis.needs_prometheus() || spec.policy.require_history.is_some() {
            *spec = session.preflight().with_prometheus(spec, "the Job", &mut notices).await?;
            continue;
        }

        let is_local = !spec.policy.queries_prometheus() && metrics::works_only_here(&spec.policy.analysis.prometheus);
        let found = if !spec.policy.verify && !needs.prometheus {
            Ok(PrometheusSource::default())
        } else if is_local {
            Err("the Prometheus settings work only on this machine".to_owned())
        } else {
            let found = session.preflight().with_prometheus(spec, "the analysis", &mut notices).await;
            found.map(|found| found.policy.analysis.prometheus).map_err(|error| error.to_string())
        };
        if let Err(reason) = &found {
            unchecked.entry(reason.clone()).or_default().push(spec.recommendation.workload.to_string());
        }
        if found.is_ok() || !spec.policy.queries_prometheus() {
            spec.policy.analysis.prometheus = found.unwrap_or_default();
        }
    }

    for (reason, workloads) in unchecked {
        warn(&[format!("{}: metrics will not be checked: {reason}", workloads.join(", "))]);
    }
    Ok(notices)
}

/// A Recommendation document with all of its settings.
fn recommendation_document(spec: &RunSpec) -> CommandResult<serde_json::Value> {
    let (policy, workload) = (&spec.policy, &spec.recommendation.workload);
    if policy.queries_prometheus() && policy.analysis.prometheus.sigv4.is_some() {
        return Err(CommandError::refused(format!(
            "{workload}: --prometheus-sigv4 uses your AWS keys, which a Job does not have"
        ))
        .hint("run aws-sigv4-proxy in the cluster, and pass its URL with /workspaces/ID as --prometheus-url"));
    }
    if policy.queries_prometheus() && policy.analysis.prometheus.needs_local_credentials() {
        let message =
            format!("{workload}: the Prometheus settings use local files or passwords, which a Job does not have");
        return Err(CommandError::refused(message).hint("--prometheus-service connects through the API server"));
    }
    let mut document =
        Export { recommendation: &spec.recommendation, template: None, header_lines: &[] }.recommendation_file();
    document["spec"]["policy"] =
        serde_json::to_value(policy.redacted()).map_err(|error| CommandError::new(ErrorKind::Unexpected, error))?;
    // In a file, the default steps would count as explicit and hold up a rescue, and the default pause would always apply.
    if let Some(fields) = document["spec"]["policy"].as_object_mut() {
        fields.retain(|name, _| match name.as_str() {
            "steps" => spec.has_explicit_pace,
            "pause" => policy.pause != Pause::Default,
            _ => true,
        });
    }
    if !spec.wants_default_checks {
        document["spec"]["policy"]["verify"] = policy.verify.into();
    }
    // A default that is written out would be explicit in the Job.
    if let Some(analysis) = document.pointer_mut("/spec/policy/analysis").and_then(|value| value.as_object_mut()) {
        analysis.retain(|name, _| match name.as_str() {
            "threshold" => policy.analysis.explicit_threshold().is_some(),
            "onInconclusive" => policy.analysis.explicit_on_inconclusive().is_some(),
            _ => true,
        });
    }
    Ok(document)
}
