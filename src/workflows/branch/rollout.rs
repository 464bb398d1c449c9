//! The recommendations of `rollout --from git`, `plan --from git` and `job --from git`.

use std::sync::Arc;
use std::time::Duration;

use super::forecast::Source;
use super::survey::{Touched, combined};
use super::{BranchReader, Survey};
use crate::cli::args::global::OutputFormat;
use crate::cli::args::rollout::{DryRun, RolloutArgs};
use crate::cli::session::{Session, read_concurrently};
use crate::cli::ui::streams::{not_read_note, notice, print, stdout_columns};
use crate::core::model::suggestion::{Hint, hint};
use crate::core::preflight::RunSpec;
use crate::core::record::journal::GIT_ORIGIN;
use crate::core::record::run::policy::PolicyPatch;
use crate::core::review::{Action, Gate};
use crate::engine::preflight::PreflightFailure;
use crate::error::{CommandError, CommandResult};
use crate::render::pull_request::plan::markdown;
use crate::render::review::{self, BranchReview};
use crate::workflows::pipeline::Target;
use crate::workflows::pipeline::dry_run::{read_histories, read_only_preflight};
use crate::workflows::pipeline::rollout::add_request;
use crate::workflows::recommendations::Loaded;
use crate::workflows::records::fail_if_locked;
use crate::workflows::validated_values::recommendation_of;

/// The digits of a commit's ID in a run's origin.
const SHORT_ID: usize = 10;

/// What `--require-canary` implies for a cut, so that no run goes ahead without Prometheus.
const REQUIRED_HISTORY: Duration = Duration::from_hours(1);

const REFUSAL: &str = "--require-canary refuses the branch";

/// The runs that a source asks for in one cluster.
pub(crate) struct Resolved {
    pub specs: Loaded<RunSpec>,
    /// Only for a branch.
    pub review: Option<BranchReview>,
}

/// There is no run if the branch changes no value that can be resized.
pub(crate) async fn resolve(rollout: &RolloutArgs, session: &Session) -> CommandResult<Resolved> {
    let RolloutArgs { recommendation: args, git: git_args, .. } = rollout;
    if args.source.has_values() {
        return Err(CommandError::usage("--from cannot be used with -f, --set, --requests or --limits"));
    }

    let session = &session.snapshot();
    let (git, reader) = git_args.open(session).await?;
    let require_canary = git_args.require_canary;
    let mut survey = Survey::new(Gate::Rollout { require_canary }, args.policy.allow_unhealthy == Some(true));
    survey.asks_admission = rollout.dry_run != DryRun::Client;
    survey.force = rollout.force.force;
    survey.skips_finished = rollout.skips_finished();
    survey.may_add_requests = args.policy.allow_one_way == Some(true);
    Box::pin(survey.read_selection(rollout.selection(), session, &git, &reader)).await?;
    session.warn(&survey.warnings(session, &git, &reader.head).await?);
    survey.print_start_over(session, &reader).await?;
    let obstacles = Box::pin(merge_obstacles(session, &reader, &survey, require_canary)).await?;
    let origin = format!("{GIT_ORIGIN}{}", &reader.head[..SHORT_ID]);
    let is_markdown = session.output.output == OutputFormat::Markdown;
    let review = if is_markdown {
        Box::pin(survey.for_reviewer(session, &git, &reader.head)).await?
    } else {
        survey.decisions()
    };
    let specs = match combined("adopt would refuse the merge", obstacles) {
        Some(error) => Err(error),
        None => Box::pin(runs(rollout, session, &survey, &origin)).await,
    };
    match specs {
        Ok(specs) => Ok(Resolved { specs, review: Some(review) }),
        Err(error) => {
            if is_markdown {
                let warnings = not_read_note().map(Hint::from);
                print(&markdown(
                    &[review],
                    &[],
                    &[error.message()],
                    warnings.as_slice(),
                    None,
                    None,
                    &session.connection_flags,
                ))?;
            } else if rollout.dry_run != DryRun::None {
                print_review(session, &review, None)?;
            }
            Err(error)
        }
    }
}

/// Foresees that `adopt` refuses the merge for a workload on which the gate has not decided. Returns the refusals that
/// stop the canary, and warns of the others.
async fn merge_obstacles(
    session: &Session,
    reader: &BranchReader,
    survey: &Survey,
    require_canary: bool,
) -> CommandResult<Vec<CommandError>> {
    let mut reach = survey.reach();
    for touched in survey.touched.iter().filter(|touched| touched.review.is_some()) {
        reach.decided.insert(touched.workload.clone());
        reach.decided_files.extend(&*touched.source.inputs & &touched.source.deployed.changed);
    }
    if reach.decided.is_empty() && survey.outside.is_empty() {
        return Ok(Vec::new());
    }

    let mut obstacles = Vec::new();
    for watched in Box::pin(reach.forecast(session, Some(reader))).await? {
        let Some(refusal) = watched.refusal(&watched.live.reference.label(true)) else { continue };
        // A run that is under way, or one of this branch in another namespace, may yet validate a value.
        let may_pass = watched.state.record.active().is_some() || watched.source == Source::Concerned;
        let loses_increase = watched.forecast.is_some_and(|forecast| !forecast.findings.lost.is_empty());
        if require_canary && (loses_increase || !may_pass) {
            obstacles.push(refusal);
        } else {
            session.warn(&[hint!["adopt will refuse the merge: ", one_line(&refusal)]]);
        }
    }
    Ok(obstacles)
}

async fn runs(
    rollout: &RolloutArgs,
    session: &Session,
    survey: &Survey,
    origin: &str,
) -> CommandResult<Loaded<RunSpec>> {
    let args = &rollout.recommendation;
    let require_canary = rollout.git.require_canary;
    let skips_refused = require_canary && rollout.fleet.keep_going;
    let is_all_or_nothing = require_canary && !skips_refused;
    if is_all_or_nothing && let Some(error) = survey.refusal(REFUSAL) {
        return Err(error);
    }

    let mut errors = Vec::from_iter(survey.unreadable_error());
    errors.extend(survey.refusals_of_other_kinds());
    let mut specs = Vec::new();
    for Touched { workload, source, review } in &survey.touched {
        let Some(review) = review else { continue };
        let fails_preflight = matches!(Gate::Rollout { require_canary: false }.action(review), Action::Refuse(_));
        match survey.gate.action(review) {
            Action::Refuse(objection) if review.target.is_empty() || (skips_refused && !fails_preflight) => {
                errors.push(survey.placed(objection.into_error(workload.clone()).into(), workload));
            }
            // The preflight of its run asks the gate again, so a refused workload has a row in the result.
            Action::RollOut | Action::Refuse(_) => {
                let require_history = (require_canary && review.is_cut).then_some(REQUIRED_HISTORY);
                let policy = PolicyPatch { require_history, ..PolicyPatch::default() };
                let spec = args.spec(recommendation_of(workload, review.target.clone())?, &policy, origin.to_owned());
                specs.push(RunSpec { branch: Some(Arc::new(source.values.clone())), ..spec });
            }
            Action::Pass | Action::Hold | Action::TakeOut { .. } => {}
        }
    }
    let is_partial = survey.is_partial || !errors.is_empty();
    let mut errors = errors.into_iter();
    let fatal = if specs.is_empty() { errors.next() } else { None };
    session.warn(&errors.map(|error| one_line(&error)).collect::<Vec<_>>());
    if let Some(error) = fatal {
        return Err(error);
    }
    let mut specs = args.with_analysis_resolved(specs, Some(session))?;
    add_request(rollout, session, &mut specs);
    if is_all_or_nothing {
        require_preflights(rollout, session, survey, &specs).await?;
    }
    Ok(Loaded { items: specs, is_partial })
}

/// Refuses the branch if the preflight of any of its runs would refuse.
async fn require_preflights(
    args: &RolloutArgs,
    session: &Session,
    survey: &Survey,
    specs: &[RunSpec],
) -> CommandResult<()> {
    let targets = specs.iter().map(|spec| Target::rollout(session, args, spec.clone())).collect::<Vec<Target<'_>>>();
    session.start_informers(targets.iter().map(Target::workload));
    let histories = read_histories(&targets).await;

    let checks = specs.iter().zip(histories).map(async |(spec, history)| {
        let history_error = history.as_ref().err().cloned();
        let report = match read_only_preflight(session, args, spec, history, args.survey_depth()).await {
            Err(PreflightFailure::Refused(error)) => return Ok(Some(error)),
            report => report?,
        };
        if report.idle_reason(spec).is_some() {
            return Ok(None);
        }
        if args.dry_run == DryRun::None && !args.supersede {
            fail_if_locked(session, &spec.recommendation.workload).await?;
        }

        // The cuts of a fleet go first, and may make room.
        let certain = report.errors(spec).into_iter().find(|error| specs.len() == 1 || !error.is_lack_of_room());
        Ok(certain.or(history_error))
    });
    let errors = read_concurrently(checks).await?.into_iter().zip(specs);
    let errors =
        errors.filter_map(|(error, spec)| Some(survey.placed(error?.into(), &spec.recommendation.workload))).collect();
    combined(REFUSAL, errors).map_or(Ok(()), Err)
}

fn one_line(error: &CommandError) -> Hint {
    let hint = error.hints.first().map_or_else(Hint::default, |hint| hint!["; ", hint]);
    hint![error.message(), hint]
}

/// Prints the decisions on a branch, and then the `message`. In JSON, they are one `Notice`.
pub(crate) fn print_review(session: &Session, review: &BranchReview, message: Option<&str>) -> CommandResult<()> {
    match session.output.output {
        OutputFormat::Json => {
            let mut line = notice(message.unwrap_or("the decisions on the branch"));
            line["review"] = review::json(review);
            return print(&format!("{line}\n"));
        }
        OutputFormat::Table | OutputFormat::Wide => {
            print(&review::table(review, stdout_columns(), &session.connection_flags))?;
        }
        _ => {}
    }
    message.map_or(Ok(()), |message| session.print_notice(message))
}
