//! `kubectl kapr allow`: lifts a denial, or accepts the symptoms of a cut.

mod denials;
mod symptoms;

use std::ops::RangeInclusive;

use clap::Args;
use jiff::Timestamp;

use self::denials::{find_revision, lift, list_denied, listed_revisions};
use self::symptoms::{accept, acceptance_hint, find_cut, split_symptoms};
use crate::cli::args::formats;
use crate::cli::args::pod::NamedPods;
use crate::cli::args::workload::parse;
use crate::cli::session::Session;
use crate::cli::ui::streams::print_wrapped;
use crate::clock::Clock;
use crate::core::model::suggestion::{command, hint};
use crate::core::model::symptom::Symptom;
use crate::core::model::workload::WorkloadRef;
use crate::core::record::journal::{Entry, Record};
use crate::core::record::standing::{Standing, WorkloadFacts};
use crate::core::rollout::command_outcome::CommandOutcome;
use crate::core::status::followup::acceptance::acceptable;
use crate::error::{CommandError, CommandResult};
use crate::render::status::withdrawn::Liftable;

/// The number of hex digits that `allow` accepts as a revision: from a short prefix to the full hash.
const REVISION_DIGITS: RangeInclusive<usize> = 4..=64;

/// Allow failed values again, or accept the side effects of a decrease
///
/// Specify at least the first four hex digits of a revision listed by `kubectl kapr denied`. Without a revision, this
/// command lists the denied ones. A run in progress is not affected.
///
/// For a run whose lowered values are in use, accepts the symptoms that you name, as reported by `status --verify`.
/// cpu-pressure, usage, memory-pressure, throttling and more-pods are accepted until the value changes again. For
/// oom-kills, evictions and restarts, only past events are accepted. If you name no symptom, all are accepted.
#[derive(Args, Clone, Debug)]
pub struct AllowArgs {
    /// The workload, as TYPE/NAME or TYPE NAME, the revision or a prefix of it, and comma-separated symptoms
    #[arg(value_names = ["TYPE/NAME", "REVISION", "SYMPTOMS"], num_args = 1..=4, required = true, add = clap_complete::ArgValueCompleter::new(crate::cli::args::candidates::workloads))]
    pub words: Vec<String>,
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

    let request = Request { workload: &reference, prefix, symptoms: &symptoms };
    let appending = session.append_entry(&workload, |record| {
        let standing = WorkloadFacts::of(&workload, &pods, record).into_standing();
        request.decide(record, &standing, session.clock.now()).map(Some)
    });
    if let Some(allowance) = appending.await? {
        print_wrapped(&format!("{reference} revision {}\n", allowance.summary))?;
    }
    Ok(CommandOutcome::Written)
}

struct Request<'a> {
    workload: &'a WorkloadRef,
    /// The first digits of a revision.
    prefix: &'a str,
    symptoms: &'a [Symptom],
}

impl Request<'_> {
    /// Chooses the operation. Unless symptoms are named, a denial or a hold comes first, and lifting it accepts nothing.
    fn decide(&self, record: &Record, standing: &Standing, now: Timestamp) -> CommandResult<Allowance> {
        let cuts = acceptable(record, &standing.cuts(now));
        let cut = find_cut(&cuts, self.prefix, self.workload);
        let listed = listed_revisions(record, &Liftable::of(&standing.timelines, now));
        let is_listed = listed.iter().any(|revision| revision.starts_with(self.prefix));
        if !self.symptoms.is_empty() || (cut.is_ok() && !is_listed) {
            return Ok(accept(cut?, self.symptoms));
        }

        let hints = cuts.iter().map(|cut| acceptance_hint(cut, self.workload)).collect();
        let revision =
            find_revision(&listed, self.prefix, self.workload).map_err(|error| CommandError { hints, ..error })?;
        Ok(lift(revision, &standing.timelines))
    }
}

/// What an operation records, and what it tells the user.
#[derive(Clone)]
struct Allowance {
    entry: Entry,
    /// It begins with the revision.
    summary: String,
}

impl From<Allowance> for Entry {
    fn from(allowance: Allowance) -> Self {
        allowance.entry
    }
}
