//! `kubectl kapr allow`: lifts a denial, or accepts the symptoms of a cut.

use std::ops::RangeInclusive;

use clap::Args;

use crate::cli::args::formats;
use crate::cli::args::pod::NamedPods;
use crate::cli::args::workload::parse;
use crate::cli::session::Session;
use crate::cli::ui::streams::{print, print_wrapped, stdout_columns, write_stderr};
use crate::clock::Clock;
use crate::core::base::exit::Exit;
use crate::core::model::recommendation::revision::{Revision, SHORT_LENGTH};
use crate::core::model::resources::format_values;
use crate::core::model::suggestion::{command, hint};
use crate::core::model::symptom::Symptom;
use crate::core::model::workload::WorkloadRef;
use crate::core::record::journal::{Entry, Record};
use crate::core::record::standing::Standing;
use crate::core::rollout::command_outcome::CommandOutcome;
use crate::core::status::followup::acceptance::acceptable;
use crate::error::{CommandError, CommandResult};
use crate::render::status::withdrawn::Liftable;
use crate::workflows::deny_list::DenyList;

/// The number of hex digits that `allow` accepts as a revision: from a short prefix to the full hash.
const REVISION_DIGITS: RangeInclusive<usize> = 4..=64;

/// Allow failed values again, or accept the side effects of a decrease
///
/// Specify at least the first four hex digits of a revision listed by `kubectl kapr denied`. Without a revision, this
/// command lists the denied ones. A run in progress is not affected.
///
/// For a run whose lowered values are in use, accepts the symptoms that you list, as `status --verify` suggests:
/// cpu-pressure, usage, memory-pressure, throttling and more-pods until the value changes again, and the oom-kills,
/// evictions and restarts so far. If you name no symptom, all of these symptoms are accepted.
#[derive(Args, Clone, Debug)]
pub struct AllowArgs {
    /// The workload, as TYPE/NAME or TYPE NAME, the revision or a prefix of it, and comma-separated symptoms
    #[arg(value_names = ["TYPE/NAME", "REVISION", "SYMPTOMS"], num_args = 1..=4, required = true, add = clap_complete::ArgValueCompleter::new(crate::cli::args::candidates::workloads))]
    pub words: Vec<String>,
}

/// The revisions that `allow` can lift, denials first.
fn listed_revisions(record: &Record, liftable: &Liftable<'_>) -> Vec<Revision> {
    let denied = record.compacted.denied.keys().filter_map(|text| Revision::try_from(text.clone()).ok());
    let mut revisions = denied.collect::<Vec<_>>();
    let withdrawn = liftable.withdrawn.iter().map(|withdrawal| &withdrawal.run);
    for run in withdrawn.chain(liftable.held.iter().map(|(_, hold)| &hold.run)) {
        if !revisions.contains(&run.revision) {
            revisions.push(run.revision.clone());
        }
    }
    revisions
}

pub(crate) async fn run(args: &AllowArgs, session: &Session) -> CommandResult<CommandOutcome> {
    formats::validate(&session.output.output, "allow")?;
    // If all the words name the workload, no revision was specified.
    match parse(&args.words, &session.connection.namespace) {
        Ok(reference) => return list_denied(session, &reference).await,
        Err(refusal) if refusal.error.is::<NamedPods>() => return Err(refusal),
        Err(_) => {}
    }
    let (words, symptoms) = split_symptoms(&args.words)?;
    let Some((prefix, workload_words)) = words.split_last() else {
        return Err(CommandError::usage("specify a workload and a revision"));
    };
    let reference = parse(workload_words, &session.connection.namespace)?;
    if !REVISION_DIGITS.contains(&prefix.len()) || !prefix.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err(CommandError::usage(format!(
            "{prefix:?} is not a revision: specify at least its first 4 hex digits"
        ))
        .hint(command("denied", &reference))
        .hint(hint!["for the command that accepts a symptom: ", command("status --verify", &reference)]));
    }
    let workload = session.workload(&reference).await?;
    // Only a resize by another client needs them.
    let pods = session.cluster.cached_pods(&workload).await.unwrap_or_default();
    let mut result = String::new();
    let entry = |record: &Record| {
        let standing = Standing::of(record, Some(&workload), pods.iter());
        let listed = listed_revisions(record, &Liftable::of(&standing.timelines, session.clock.now()));
        let mut standing_runs = acceptable(record, &standing.cuts(session.clock.now()));
        let hints = standing_runs
            .iter()
            .map(|run| {
                hint!["to accept the side effects of a decrease: ", command("allow", &reference).operand(&run.revision)]
            })
            .collect();
        standing_runs.retain(|run| run.revision.starts_with(prefix));
        // Lifting a denial or a hold accepts nothing.
        if let [run] = &standing_runs[..]
            && !(symptoms.is_empty() && listed.iter().any(|revision| revision.starts_with(prefix)))
        {
            let labels = symptoms.iter().map(|symptom| symptom.label()).collect::<Vec<_>>();
            let kinds = if labels.is_empty() { "every kind".to_owned() } else { labels.join(", ") };
            result = format!("{}: the symptoms of {} are accepted: {kinds}", run.revision, format_values(&run.values));
            return Ok(Some(Entry::Accepted { values: run.values.clone(), symptoms: symptoms.clone() }));
        }
        if !symptoms.is_empty() {
            let message = format!("revision {prefix} does not match exactly one decrease that {reference} still has");
            return Err(CommandError::refused(message).hint(command("status", &reference).with_flags(" --verify")));
        }
        let revision = find_revision(&listed, prefix, &reference).map_err(|error| CommandError { hints, ..error })?;
        result = format!("{revision} allowed");
        Ok(Some(Entry::Allowed { revision, amounts: Some(standing.timelines.amounts()) }))
    };
    session.append_entry(&workload, entry).await?;
    print_wrapped(&format!("{reference} revision {result}\n"))?;
    Ok(CommandOutcome::Written)
}

/// Separates the symptoms from the workload and the revision before them.
fn split_symptoms(words: &[String]) -> CommandResult<(&[String], Vec<Symptom>)> {
    let workload_words = if words.first().is_some_and(|word| word.contains('/')) { 1 } else { 2 };
    let (leading, lists) = words.split_at(words.len().min(workload_words + 1));
    let symptoms = lists.iter().flat_map(|list| list.split(',')).map(str::parse).collect::<Result<_, String>>();
    Ok((leading, symptoms.map_err(CommandError::usage)?))
}

/// Lists the denied revisions. If there are any, the missing revision argument is a usage error.
async fn list_denied(session: &Session, reference: &WorkloadRef) -> CommandResult<CommandOutcome> {
    let list = DenyList::read(session, reference).await?;
    let wide = false;
    print(&list.text(session, reference, wide, stdout_columns()))?;
    let Some(example) =
        listed_revisions(&list.record, &Liftable::of(&list.timelines, session.clock.now())).into_iter().next()
    else {
        return Ok(CommandOutcome::NothingToDo);
    };
    write_stderr("\n");
    session.suggest(hint!["to allow one: ", command("allow", reference).operand(example)]);
    Ok(CommandOutcome::Reported(Exit::Usage))
}

/// The only listed revision with this prefix.
fn find_revision(denied: &[Revision], prefix: &str, workload: &WorkloadRef) -> CommandResult<Revision> {
    let matching = denied.iter().filter(|revision| revision.starts_with(prefix)).cloned().collect::<Vec<_>>();
    let list = |revisions: &[Revision], in_full: bool| {
        let text = |revision: &Revision| if in_full { revision.full().to_owned() } else { revision.to_string() };
        revisions.iter().map(text).collect::<Vec<_>>().join(", ")
    };
    let message = match matching.as_slice() {
        [one] => return Ok(one.clone()),
        [] if denied.is_empty() => format!("no revision is denied on {workload}"),
        [] => format!("revision {prefix} is not denied on {workload}; denied revisions: {}", list(denied, false)),
        several => {
            // A prefix this long covers the short form, so only the full revisions can tell the matches apart.
            let in_full = prefix.len() >= SHORT_LENGTH;
            format!("{prefix} matches several denied revisions of {workload}: {}", list(several, in_full))
        }
    };
    Err(CommandError::refused(message))
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::model::resources::ContainerResources;
    use crate::core::model::workload::WorkloadKind;
    use crate::core::record::journal::Denial;
    use crate::core::record::run::cause::Cause;

    fn record(revisions: &[&str]) -> Record {
        let mut record = Record::default();
        for revision in revisions {
            let denial = Denial {
                run: 1,
                at: jiff::Timestamp::UNIX_EPOCH,
                by: "ana@laptop".into(),
                cause: Cause::NoPodsLeft { message: String::new() },
                target: ContainerResources::new(),
            };
            record.compacted.denied.insert(format!("{revision:0<64}"), denial);
        }
        record
    }

    #[rstest]
    #[case("deployment/web abcd", Some(vec![]))]
    #[case("deployment restarts abcd", Some(vec![]))]
    #[case("deployment web abcd restarts,cpu-pressure", Some(vec![Symptom::Restarts, Symptom::CpuPressure]))]
    #[case("deployment/web abcd restart", None)]
    fn symptoms_follow_the_revision(#[case] line: &str, #[case] want: Option<Vec<Symptom>>) {
        let words = line.split(' ').map(String::from).collect::<Vec<_>>();
        assert_eq!(split_symptoms(&words).ok().map(|(_, symptoms)| symptoms), want);
    }

    #[rstest]
    #[case(&["abcd1", "abce1"], "abcd", "abcd100000")]
    #[case(&["abcd1", "abce1"], "ABCE1", "abce100000")]
    #[case(&["abcd1", "abcd2"], "abcd",
        "abcd matches several denied revisions of deployment/web: abcd100000, abcd200000 (exit 7)")]
    #[case(&["abcd1"], "ffff", "revision ffff is not denied on deployment/web; denied revisions: abcd100000 (exit 7)")]
    #[case(&[], "ffff", "no revision is denied on deployment/web (exit 7)")]
    fn resolves_a_revision_prefix(#[case] denied: &[&str], #[case] prefix: &str, #[case] want: &str) {
        let web = WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: "web".into() };
        let got = find_revision(&listed_revisions(&record(denied), &Liftable::default()), prefix, &web);
        let got =
            got.map_or_else(|e| format!("{} (exit {})", e.error, e.exit().code()), |revision| revision.to_string());
        assert_eq!(got, want);
    }
}
