//! The recommendations of `rollout --from git`, `plan --from git` and `job --from git`.

use std::sync::Arc;

use super::{GitArgs, Survey, Touched, workloads_in};
use crate::commands::args::recommendation::RecommendationArgs;
use crate::commands::args::workload::parse_all;
use crate::commands::session::Session;
use crate::commands::validated_values::recommendation_of;
use crate::core::journal::GIT_ORIGIN;
use crate::core::preflight::RunSpec;
use crate::core::preflight::error::PreflightError;
use crate::core::run::policy::PolicyPatch;
use crate::error::{CommandError, CommandResult};

/// The digits of a commit's ID in a run's origin.
const SHORT_ID: usize = 10;

/// The runs that a source asks for.
pub(crate) struct Loaded {
    pub specs: Vec<RunSpec>,
    /// The source has changes for which there is no run.
    pub is_partial: bool,
}

/// There is no run if the branch changes no value that can be resized.
pub(crate) async fn load(args: &RecommendationArgs, git_args: &GitArgs, session: &Session) -> CommandResult<Loaded> {
    let source = &args.source;
    if !source.filename.is_empty() || !source.set.is_empty() || source.resources.is_set() {
        return Err(CommandError::usage("--from cannot be used with -f, --set, --requests or --limits"));
    }
    let namespace = &session.connection.namespace;
    let named = parse_all(&source.workload, namespace)?;
    for workload in &named {
        session.workload(workload).await?;
    }
    let (git, reader) = git_args.open(session).await?;
    let workloads = if named.is_empty() { workloads_in(session, namespace).await? } else { named };
    let survey = Survey::read(session, &reader, workloads).await?;
    survey.require_a_source(namespace, &git)?;
    let mut warnings = survey.warnings(session, &git, &reader.head).await?;
    let mut errors = Vec::from_iter(survey.unreadable_error());
    let mut specs = Vec::new();
    for Touched { workload, source, review } in survey.touched {
        warnings.extend(review.untested.iter().map(|sentence| format!("{workload}: not rolled out: {sentence}")));
        if review.target.is_empty() {
            // Otherwise the run's preflight refuses, with what the cluster has by then.
            errors.extend(review.objection.map(|objection| PreflightError::Branch { workload, objection }.into()));
            continue;
        }
        let origin = format!("{GIT_ORIGIN}{}", &reader.head[..SHORT_ID]);
        let spec = args.spec(recommendation_of(&workload, review.target)?, &PolicyPatch::default(), origin);
        specs.push(RunSpec { branch: Some(Arc::new(source.values)), ..spec });
    }
    session.warn(&warnings);
    let is_partial = !errors.is_empty();
    let mut errors = errors.into_iter();
    let fatal = if specs.is_empty() { errors.next() } else { None };
    session.warn(&errors.map(|error| one_line(&error)).collect::<Vec<_>>());
    if let Some(error) = fatal {
        return Err(error);
    }
    Ok(Loaded { specs: args.with_analysis_resolved(specs, Some(session))?, is_partial })
}

fn one_line(error: &CommandError) -> String {
    let hint = error.hints.first().map_or_else(String::new, |hint| format!("; {hint}"));
    format!("{:#}{hint}", error.error)
}
