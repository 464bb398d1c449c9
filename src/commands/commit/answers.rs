//! The sources that this command declares: those that flags name, and the answers at the terminal.

use std::collections::{BTreeMap, BTreeSet};

use super::CommitArgs;
use super::edits::reject_dirty;
use super::output::Refused;
use super::question::{ask_for_source, ask_to_replace};
use super::skipped::warn_skipped;
use crate::cli::environment::signals::Signals;
use crate::cli::session::Session;
use crate::cli::ui::confirm::can_prompt;
use crate::cli::ui::streams::{note, warn};
use crate::core::base::name_list::name_list;
use crate::core::model::workload::WorkloadRef;
use crate::error::{CommandError, CommandResult};
use crate::repository::config::RepositoryConfig;
use crate::repository::error::PlacementError;
use crate::repository::git::Git;
use crate::repository::{CONFIG_FILE, Judgement, Placement, SourceQuestion, Verdict, offers, take_asked};
use crate::workflows::planner::Planner;
use crate::workflows::validated_values::WorkloadState;

/// The most names in a message.
const MAX_NAMES: usize = 4;

pub(super) struct Answers<'a> {
    pub args: &'a CommitArgs,
    pub session: &'a Session,
    pub git: &'a Git,
    pub signals: &'a Signals,
    /// It knows the answers so far.
    pub planner: Planner,
    /// `None` while `.kapr.yaml` has all of them.
    pub unsaved: Option<Unsaved>,
}

/// The edit of `.kapr.yaml`.
pub(super) struct Unsaved {
    pub placement: Placement,
    /// Never empty.
    pub workloads: Vec<WorkloadRef>,
}

impl CommitArgs {
    pub(super) fn may_ask(&self) -> bool {
        !self.yes && can_prompt()
    }
}

impl Answers<'_> {
    /// Declares what the flags say for each workload that they lead to. Takes those that contradict them out of `selected`.
    pub(super) async fn add_flags(&mut self, selected: &mut Vec<WorkloadState>) -> CommandResult<Vec<Refused>> {
        if self.planner.dirty.iter().any(|file| file == CONFIG_FILE) {
            warn(&[format!(
                "{CONFIG_FILE} has uncommitted changes; commit it, so that every command reads its entries"
            )]);
        }
        let flags = self.planner.options().naming.clone();
        if !flags.names_source() {
            return Ok(Vec::new());
        }

        let planner = self.planner.clone().following_operators();
        let mut judged = BTreeMap::new();
        for WorkloadState { reference, .. } in selected.iter() {
            let judgement = planner.judge(self.session, reference, self.signals).await?;
            judged.extend(judgement.map(|judgement| (reference.clone(), judgement)));
        }
        self.limit_flags(&mut judged)?;

        // An undo never asks.
        let is_undo = |workload: &WorkloadRef| {
            self.args.revert.is_some() || selected.iter().any(|one| one.reference == *workload && one.is_undoing())
        };
        let mut refuted = BTreeMap::new();
        for (workload, judgement) in
            judged.extract_if(.., |_, one| matches!(one.verdict, Verdict::Refuted(_)) && !self.args.force)
        {
            if let (Verdict::Refuted(error), false) = (judgement.verdict, is_undo(&workload)) {
                refuted.insert(workload, error);
            }
        }
        // Many workloads look the same in all environments, so they rely on what the others show. Only a plain path is
        // saved for each workload by itself.
        let is_for_each = flags.file.is_some() && !flags.has_pattern();
        let is_confirmed = is_for_each && judged.values().any(|one| matches!(one.verdict, Verdict::Confirmed));
        if !is_confirmed && let Some(error) = refuted.values().next().cloned() {
            let others = std::mem::take(&mut judged).into_keys().filter(|workload| !is_undo(workload));
            refuted.extend(others.map(|workload| (workload, error.clone())));
        }
        selected.retain(|present| !refuted.contains_key(&present.reference));

        let workloads = self.declarable(&judged);
        let config = planner.declare(self.session, planner.config()?, &workloads, &flags, self.signals).await?;
        self.keep(config, &workloads).await?;
        Ok(skip_refuted(self.session, refuted))
    }

    /// Exempts the workloads of other sources. If the flags lead to no workload at all, each placement says why.
    fn limit_flags(&mut self, judged: &mut BTreeMap<WorkloadRef, Judgement>) -> CommandResult<()> {
        let elsewhere =
            judged.extract_if(.., |_, one| matches!(one.verdict, Verdict::Elsewhere(_))).collect::<Vec<_>>();
        if judged.is_empty() {
            let error = elsewhere.into_iter().next().filter(|_| self.args.selection.is_git());
            return match error.map(|(_, judgement)| judgement.verdict) {
                Some(Verdict::Elsewhere(error)) => Err(error.into()),
                _ => Ok(()),
            };
        }

        let flags = &self.planner.options().naming;
        let is_for_release = flags.values_file.is_some() || flags.declared_release().is_some();
        let releases = judged.values().map(|one| &one.release).collect::<BTreeSet<_>>();
        if is_for_release && releases.len() > 1 && !flags.has_pattern() {
            let message =
                format!("--chart and --values-file describe one release, but fit {}", name_list(&releases, MAX_NAMES));
            return Err(CommandError::usage(message).hint("name the workloads of one release, as TYPE/NAME"));
        }

        let others = elsewhere.into_iter().filter(|(_, one)| !is_for_release || !releases.contains(&one.release));
        self.planner = self.planner.clone().except_for(others.map(|(workload, _)| workload).collect());
        Ok(())
    }

    /// With `-A`, a manifest without a namespace may match the namesake of another team or environment.
    fn declarable<'j>(&self, judged: &'j BTreeMap<WorkloadRef, Judgement>) -> Vec<&'j WorkloadRef> {
        let mut counts = BTreeMap::<_, usize>::new();
        for workload in judged.keys() {
            *counts.entry((workload.kind, &workload.name)).or_default() += 1;
        }

        let has_namesake = |one: &WorkloadRef| counts[&(one.kind, &one.name)] > 1;
        let is_named = !self.args.selection.workload.is_empty();
        let certain =
            judged.iter().filter(|(workload, one)| is_named || !one.is_matched_by_name || !has_namesake(workload));
        certain.map(|(workload, _)| workload).collect()
    }

    /// Asks until each workload has an answer, or was skipped.
    pub(super) async fn ask(&mut self, questions: &[SourceQuestion]) -> CommandResult<()> {
        let mut config = self.planner.config()?;
        let mut answered = Vec::new();
        let mut open = questions.iter().collect::<Vec<_>>();
        while let Some(&first) = open.first() {
            let offers = offers(&open);
            let chosen = ask_for_source(&first.workload, &offers).await?;
            let workloads = take_asked(&mut open, chosen.or(offers.first()));

            if let Some(offer) = chosen {
                config = self.planner.declare(self.session, config, &workloads, &offer.naming(), self.signals).await?;
                answered.extend(workloads);
            }
        }
        self.keep(config, &answered).await
    }

    async fn keep(&mut self, mut config: RepositoryConfig, workloads: &[&WorkloadRef]) -> CommandResult<()> {
        // Clusters get recreated.
        let mut without_repeated = config.clone();
        let repeated = name_list(without_repeated.take_repeated(&self.planner.config()?), MAX_NAMES);
        if !repeated.is_empty() && !self.args.may_ask() {
            note(format!(
                "{CONFIG_FILE} also has {repeated} for another cluster; if that one is gone, delete its entry"
            ));
        } else if !repeated.is_empty() && ask_to_replace(&repeated).await? {
            config = without_repeated;
        }

        let Some(placement) = self.planner.set_config(config)? else { return Ok(()) };
        reject_dirty(self.git, &self.planner, &placement)?;
        let earlier = self.unsaved.take().map_or_default(|unsaved| unsaved.workloads);
        let workloads = earlier.into_iter().chain(workloads.iter().copied().cloned()).collect();
        self.unsaved = Some(Unsaved { placement, workloads });
        Ok(())
    }
}

/// One message stands for all of them.
fn skip_refuted(session: &Session, refuted: BTreeMap<WorkloadRef, PlacementError>) -> Vec<Refused> {
    let errors = refuted.into_iter().map(|(workload, error)| (workload, CommandError::from(error))).collect::<Vec<_>>();
    if let Some((_, first)) = errors.first() {
        warn_skipped(&errors.iter().map(|(workload, _)| workload).collect::<Vec<_>>(), first);
        first.hints.iter().cloned().for_each(|hint| session.suggest(hint));
    }
    errors.iter().map(|(workload, error)| Refused::new(workload, error)).collect()
}
