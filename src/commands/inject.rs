//! `kubectl kapr inject`: a filter that writes recommended values into manifests.

use std::collections::BTreeSet;

use clap::Args;

use crate::cli::args::global::{KubeFlags, OutputFlags};
use crate::cli::args::recommendation::SourceArgs;
use crate::cli::args::selection::SelectionArgs;
use crate::cli::session::Session;
use crate::cli::ui::progress;
use crate::cli::ui::streams::{print, say, write_stderr};
use crate::core::base::exit::Exit;
use crate::core::model::resources::{ContainerResources, format_values};
use crate::core::model::suggestion::{Suggestion, hint, shell};
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::recommender::RecommenderOptions;
use crate::core::record::run::policy::PolicyPatch;
use crate::core::record::standing::{WorkloadFacts, unseen_raises};
use crate::error::{CommandError, CommandResult};
use crate::manifest::inject::{Injected, Injection, SkippedContainer, inject, is_function_input, workload_refs};
use crate::render::term::diagnostic::Diagnostic;
use crate::source::{LoadedRecommendation, Origin, SourceError, document};
use crate::store::Store as _;
use crate::workflows::manifest_input::{diagnostic, read_input, require_template};
use crate::workflows::recommendations::offline_source_scope;
use crate::workflows::validated_values::{WorkloadState, recommendation_of};

/// Read manifests, and print them with the recommended values
///
/// Reads manifests, sets the requests and limits of the recommended containers, and prints the result. Comments, order
/// and formatting are preserved, other objects pass through, and the command is idempotent. As a KRM function it takes
/// a `ResourceList` whose functionConfig is the recommendation. Only --proven needs cluster access.
#[derive(Args, Clone, Debug, Default)]
pub struct InjectArgs {
    /// The workload that --set is for, as TYPE/NAME or TYPE NAME
    #[arg(value_name = "TYPE/NAME", num_args = 0..=2)]
    pub workload: Vec<String>,
    /// The manifests: a file, or - for standard input; may be repeated
    #[arg(short, long, value_name = "FILE", default_value = "-")]
    pub filename: Vec<String>,
    /// File, directory or URL with recommendations; may be repeated
    #[arg(long, value_name = "FILE")]
    pub recommendation: Vec<String>,
    /// New values of one container, as CONTAINER=requests.cpu=250m,limits.memory=256Mi; may be repeated
    #[arg(long, value_name = "VALUES")]
    pub set: Vec<String>,
    #[command(flatten)]
    pub resources: crate::cli::args::resources::ResourceFlags,
    /// Use each workload's validated values from the cluster
    #[arg(long, conflicts_with_all = ["workload", "recommendation", "set", "requests", "limits", "containers"])]
    pub proven: bool,
    /// Fail instead of skipping report entries or containers
    #[arg(long)]
    pub strict: bool,
}

impl InjectArgs {
    fn source(&self) -> SourceArgs {
        SourceArgs {
            selection: SelectionArgs {
                workload: self.workload.clone(),
                ..SelectionArgs::of_files(self.recommendation.clone())
            },
            set: self.set.clone(),
            resources: self.resources.clone(),
            strict: self.strict,
            validates_containers: true,
            ..SourceArgs::default()
        }
    }
}

pub(crate) async fn run(args: &InjectArgs, kube: &KubeFlags, output: &OutputFlags) -> CommandResult {
    if args.filename.iter().chain(&args.recommendation).filter(|file| *file == "-").count() > 1 {
        return Err(CommandError::usage("standard input can be read only once: pass - for only one file"));
    }
    let scope = offline_source_scope(kube)?;
    let source = args.source();
    let from_flags = if source.is_empty() {
        Vec::new()
    } else {
        progress::during(Session::mode_of(output), "reading recommendations", None, source.read(&scope, None)).await?
    };
    let inputs = args.filename.iter().map(|file| Ok((file.as_str(), read_input(file)?)));
    let inputs = inputs.collect::<CommandResult<Vec<_>>>()?;
    let recommendations = match inputs.first() {
        _ if args.proven => {
            let session = Session::open(kube, output, "inject").await?;
            let manifests = inputs.iter().map(|(_, text)| text.as_str()).collect::<Vec<_>>();
            Box::pin(validated_recommendations(&manifests, &session)).await?
        }
        Some((name, text)) if from_flags.is_empty() => from_function_config(name, text, &scope.namespace)?,
        _ => from_flags,
    };
    require_template(recommendations.iter().map(|loaded| &loaded.recommendation.workload))?;
    let injections = recommendations.iter().map(|loaded| Injection {
        recommendation: &loaded.recommendation,
        any_namespace: !loaded.has_namespace && !scope.is_namespace_given,
        recommender_options: loaded.recommender_options.as_ref(),
    });
    let injections = injections.collect::<Vec<_>>();
    let (mut out, mut notes) = (String::new(), Vec::new());
    // For each injection, whether any input has a manifest of its workload.
    let mut has_manifest = vec![false; injections.len()];
    let inject_into =
        |(name, text): &(&str, String)| inject(text, &injections).map_err(|error| diagnostic(error, name, text));
    let results = inputs.iter().map(inject_into).collect::<CommandResult<Vec<_>>>()?;
    // A skipped container is normally a warning. It is an error with --strict, or if nothing was applied and the user
    // gave explicit values. Only a recommender's output has `recommender_options`.
    let has_explicit_values = recommendations.iter().any(|loaded| loaded.recommender_options.is_none());
    let fails_on_skip = args.strict || (has_explicit_values && results.iter().all(|result| result.applied == 0));
    for ((name, text), injected) in inputs.iter().zip(results) {
        if let Some(first) = injected.skipped.first().filter(|_| fails_on_skip) {
            return Err(diagnostic(first.reason.clone(), name, text));
        }
        append(&mut out, &injected.text);
        notes.extend(summary(&injected, name));
        has_manifest.iter_mut().zip(injected.found).for_each(|(in_any, in_this)| *in_any |= in_this);
    }
    print(&out)?;
    for (injection, _) in injections.iter().zip(has_manifest).filter(|(_, found)| !*found) {
        let workload = &injection.recommendation.workload;
        let place =
            if injection.any_namespace { String::new() } else { format!(" in namespace {}", workload.namespace) };
        notes.push(Diagnostic::warning(format!("there is no manifest of {workload}{place}")));
    }
    if !recommendations.is_empty() && notes.is_empty() {
        write_stderr("nothing to change: the manifests already have these values\n");
    }
    say(notes);
    Ok(Exit::Done)
}

/// The validated values of the workloads in these manifests. The session's namespace is the default.
async fn validated_recommendations(manifests: &[&str], session: &Session) -> CommandResult<Vec<LoadedRecommendation>> {
    let default_namespace = &session.connection.namespace;
    // Invalid YAML is reported later, by the injection.
    let workloads = manifests
        .iter()
        .flat_map(|text| workload_refs(text, default_namespace).unwrap_or_default())
        .collect::<BTreeSet<_>>();
    let mut recommendations = Vec::new();
    for namespace in workloads.iter().map(|workload| &workload.namespace).collect::<BTreeSet<_>>() {
        for (owner, stored) in session.store.list(Some(namespace)).await? {
            if !workloads.contains(&owner.workload) {
                continue;
            }
            let present = WorkloadState::read(session, &owner.workload, stored?.record, false).await?;
            let live = session.cluster.manifest(&owner.workload).await?.unwrap_or_default();
            let live = serde_json::from_str::<serde_json::Value>(&live).unwrap_or_default();
            let applied = live["metadata"]["annotations"]["kubectl.kubernetes.io/last-applied-configuration"].as_str();
            recommendations.extend(Box::pin(standing_values(session, present, manifests, applied)).await);
        }
    }
    if recommendations.is_empty() {
        write_stderr("no workload of these manifests has validated values\n");
    }
    Ok(recommendations)
}

/// The values that would stand once the manifests are released. `applied`: the manifest that was last applied.
async fn standing_values(
    session: &Session,
    mut present: WorkloadState,
    manifests: &[&str],
    applied: Option<&str>,
) -> Option<LoadedRecommendation> {
    // As for a recommender's output, a sidecar that the manifest lacks is only a warning.
    let options = RecommenderOptions::default();
    let mut in_manifests = ContainerResources::new();
    if let (Ok(own), Some(live)) = (recommendation_of(&present.reference, present.standing.values()), &present.workload)
    {
        let injection = [Injection { recommendation: &own, any_namespace: false, recommender_options: Some(&options) }];
        let replaced_in = |texts: &[&str]| {
            let changes = texts.iter().filter_map(|text| inject(text, &injection).ok()).flat_map(|done| done.changes);
            changes.map(|change| (change.container, change.before)).collect::<ContainerResources>()
        };
        in_manifests = replaced_in(manifests);
        let raises = unseen_raises(&present.record, &in_manifests, own.containers());
        let old = replaced_in(applied.as_slice());
        let raises: ContainerResources = raises.settings().filter(|raise| !old.has(raise)).collect();
        if !raises.is_empty() {
            present.warn([format!("the manifest keeps {}, which no run has seen", format_values(&raises))]);
            let template = live.template.settings().chain(raises.settings()).collect();
            let released = WorkloadView { template, ..live.clone() };
            present.standing = WorkloadFacts::of(&released, &present.pods, &present.record).into_standing();
        }
    }
    let Ok((recommendation, run)) = present.recommendation() else {
        present.warn(present.standing.notes());
        return None;
    };
    present.warn_before_output(session, recommendation.containers(), &in_manifests).await;
    Some(LoadedRecommendation {
        comments: Vec::new(),
        recommendation,
        policy: PolicyPatch::default(),
        origin: Origin {
            source: format!("run {} of {}", run.started.run, present.reference),
            document: None,
            line: None,
        },
        has_namespace: true,
        recommender_options: Some(options),
    })
}

/// Appends a YAML or JSON stream to `out`, with the separator that `kubectl apply` needs.
fn append(out: &mut String, text: &str) {
    let is_json = |text: &str| text.trim_start().starts_with('{');
    if !out.is_empty() && !text.is_empty() {
        out.push_str(if out.ends_with('\n') { "" } else { "\n" });
        out.push_str(if (is_json(out) && is_json(text)) || text.starts_with("---") { "" } else { "---\n" });
    }
    out.push_str(text);
}

/// The recommendation in the `functionConfig` of a KRM function's input.
fn from_function_config(name: &str, text: &str, namespace: &str) -> CommandResult<Vec<LoadedRecommendation>> {
    if is_function_input(text) {
        let config = document::read_function_config(name, text, namespace);
        if let Some(config) = config.map_err(|error| SourceError::from(Box::new(error)))? {
            return Ok(vec![config]);
        }
    }
    Err(CommandError::usage("no recommendation was given: name a file with --recommendation, or values with --set")
        .hint(hint![
            "kustomize build . | ",
            Suggestion::kapr("inject").with_flags(" --recommendation web.yaml"),
            shell(" | "),
            Suggestion::kubectl("apply").with_flags(" -f -")
        ]))
}

/// The summary for stderr.
fn summary(injected: &Injected, file: &str) -> Vec<Diagnostic> {
    let mut summary = Vec::new();
    for change in &injected.changes {
        summary.push(Diagnostic::info(format!("{} {}: {}", change.workload, change.container, change.describe())));
    }
    summary.extend(injected.warnings.iter().cloned().map(Diagnostic::warning));
    for SkippedContainer { workload, container, reason } in &injected.skipped {
        let line = reason.span.map_or_else(String::new, |span| format!(" (line {} of {file})", span.line));
        summary.push(Diagnostic::warning(format!("{workload} {container} is left out: {}{line}", reason.text)));
    }
    summary
}
