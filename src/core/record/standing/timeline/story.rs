//! A workload for tests, and its record. The CPU request of `app` starts at 1000m.

use std::time::Duration;

use jiff::Timestamp;

use super::ValueTimelines;
use crate::core::model::pod::{PodUid, PodView};
use crate::core::model::recommendation::revision::Revision;
use crate::core::model::resources::{ContainerResources, ResourceKey, Setting, Slot};
use crate::core::model::workload::WorkloadView;
use crate::core::model::workload::template_revision::TemplateRevision;
use crate::core::record::journal::{Append, Entry, GIT_ORIGIN, Record, RunStarted, RunSummary, SelectedPod};
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::run::pause::ResizeEffect;
use crate::core::record::run::policy::Policy;
use crate::core::record::standing::{Standing, WorkloadFacts};
use crate::core::rollout::undo::{RollbackScope, Undo};
use crate::core::testing;

pub(crate) struct Story {
    pub record: Record,
    pub workload: WorkloadView,
    pub now: Timestamp,
    /// Each CPU request that all pods have had, with its start.
    pub log: Vec<(Timestamp, u64)>,
    /// Every run before the last, as if the record dropped none.
    pub earlier_runs: Vec<RunSummary>,
    /// The values of each pod.
    on_pods: Vec<ContainerResources>,
    /// The amounts that a resize by hand has set.
    by_hand: Vec<Setting>,
}

pub(crate) fn slot(key: ResourceKey) -> Slot {
    Slot { container: "app".into(), key }
}

fn cpu(amount: u64) -> Setting {
    Setting { slot: slot(ResourceKey::RequestsCpu), amount }
}

fn revision(run: u64) -> Revision {
    Revision::try_from(format!("{run:04}").repeat(16)).unwrap()
}

impl Story {
    /// The events of [`Self::apply`], as in `adopt 400, days 7, rollback`, for one pod.
    pub(crate) fn of(events: &str) -> Self {
        Self::with_pods(1, events)
    }

    pub(crate) fn with_pods(count: usize, events: &str) -> Self {
        let workload = testing::workload("requests.cpu=1,requests.memory=1000");
        let now = Timestamp::UNIX_EPOCH;
        let on_pods = vec![workload.template.clone(); count];
        let mut story = Self {
            record: Record::default(),
            workload,
            now,
            log: Vec::new(),
            earlier_runs: Vec::new(),
            on_pods,
            by_hand: Vec::new(),
        };
        story.release(&cpu(1000));
        for event in events.split_terminator(", ") {
            let (verb, number) = event.split_once(' ').unwrap_or((event, "0"));
            story.apply(verb, number.parse().unwrap());
        }
        story
    }

    pub(crate) fn apply(&mut self, verb: &str, number: u64) {
        self.now += Duration::from_secs(10);
        match verb {
            "days" => self.now += Duration::from_hours(24 * number),
            "run" | "review" | "branch" | "adopt" | "fail" | "fail-branch" | "abort" => self.run(verb, cpu(number)),
            "memory" => self.run("adopt", Setting { slot: slot(ResourceKey::RequestsMemory), amount: number }),
            "release" => self.release(&cpu(number)),
            "edit-memory" => self.release(&Setting { slot: slot(ResourceKey::RequestsMemory), amount: number }),
            "limit" => self.release(&Setting { slot: slot(ResourceKey::LimitsCpu), amount: number }),
            "merge" => self.release(&cpu(self.amount_at(self.now))),
            "restart" => self.release(&cpu(self.in_template())),
            "resize" => {
                self.by_hand.push(cpu(number));
                self.resize(&cpu(number));
            }
            "resize-one" => {
                self.by_hand.push(cpu(number));
                self.on_pods[0].set(cpu(number));
            }
            "replace-one" => self.on_pods[0] = self.workload.template.clone(),
            "rollback" => self.roll_back(),
            _ if verb.starts_with("accept") => {
                let symptoms = verb.split(':').skip(1).map(|name| name.parse().unwrap()).collect();
                self.write(vec![Entry::Accepted { values: [cpu(number)].into_iter().collect(), symptoms }]);
            }
            "allow" => {
                let amounts = Some(self.timelines().amounts());
                self.write(vec![Entry::Allowed { revision: revision(number), amounts }]);
            }
            _ => panic!("unknown event {verb}"),
        }
    }

    pub(crate) fn pods(&self) -> Vec<PodView> {
        let pods = self.on_pods.iter().enumerate().map(|(index, values)| PodView {
            uid: PodUid::new(&format!("uid-{index}")),
            name: format!("web-{index}").into(),
            ..testing::pod(&[("app", &values["app"].to_string())])
        });
        pods.collect()
    }

    pub(crate) fn pod(&self) -> PodView {
        self.pods().remove(0)
    }

    pub(crate) fn standing(&self) -> Standing {
        WorkloadFacts::of(&self.workload, &self.pods(), &self.record).into_standing()
    }

    pub(crate) fn undo(&self) -> Undo {
        Undo::of(&WorkloadFacts::of(&self.workload, &self.pods(), &self.record), self.now)
    }

    pub(crate) fn timelines(&self) -> ValueTimelines {
        self.standing().timelines
    }

    pub(crate) fn amount_at(&self, time: Timestamp) -> u64 {
        self.log.iter().rfind(|(since, _)| *since <= time).unwrap().1
    }

    pub(crate) fn in_template(&self) -> u64 {
        self.workload.template.amount(&slot(ResourceKey::RequestsCpu)).unwrap()
    }

    fn write(&mut self, entries: Vec<Entry>) {
        self.record =
            std::mem::take(&mut self.record).append(Append::new(self.now, "ann@desk".into(), entries)).unwrap();
    }

    fn end(&mut self, ending: RunOutcome) {
        self.write(vec![Entry::Ended { ending, not_restored: Vec::new(), preempted: Vec::new() }]);
    }

    fn resize(&mut self, setting: &Setting) {
        if setting.slot.key == ResourceKey::RequestsCpu
            && self.log.last().is_none_or(|(_, amount)| *amount != setting.amount)
        {
            self.log.push((self.now, setting.amount));
        }
        self.on_pods.iter_mut().for_each(|values| values.set(setting.clone()));
    }

    fn release(&mut self, setting: &Setting) {
        self.workload.template.set(setting.clone());
        let revisions = self.workload.revisions.get_or_insert_default();
        let number = revisions.len() as u64 + 1;
        revisions.push(TemplateRevision {
            number,
            since: Some(self.now),
            first_released: None,
            template: self.workload.template.clone(),
        });
        self.resize(setting);
    }

    /// As an adoption does, which edits the ReplicaSet.
    fn edit_template(&mut self, setting: Setting) {
        self.workload.template.set(setting.clone());
        self.workload.revisions.as_mut().unwrap().last_mut().unwrap().template.set(setting);
    }

    fn run(&mut self, verb: &str, setting: Setting) {
        let run = self.record.next_run_number();
        self.earlier_runs.extend(self.record.all_runs().pop());
        let started = RunStarted {
            run,
            revision: revision(run.into()),
            target: [setting.clone()].into_iter().collect(),
            template: self.workload.template.clone(),
            template_revisions: self.record.new_revisions_of(&self.workload),
            policy: Policy { steps: "100%".parse().unwrap(), ..Policy::default() },
            origin: if verb.ends_with("branch") { GIT_ORIGIN } else { "--set" }.to_owned(),
            // The reviewer has doubled the proposal.
            overruled: (verb == "review").then(|| cpu(setting.amount / 2)).into_iter().collect(),
            resized_by_hand: self.highest_by_hand(),
            ..testing::run_started()
        };
        let pods = self.pods().into_iter().enumerate().map(|(index, PodView { uid, name, .. })| SelectedPod {
            uid,
            name,
            baseline: index,
            restarts: [].into(),
            is_late: false,
            was_unwell: false,
            crash_looping: [].into(),
            effect: ResizeEffect::MayHarm,
        });
        let baselines = self.on_pods.clone();
        let selected = Entry::PodsSelected { step: 0, wanted: baselines.len(), baselines, pods: pods.collect() };
        self.write(vec![Entry::RunStarted(Box::new(started)), selected]);
        self.resize(&setting);
        self.now += Duration::from_secs(10);
        if verb.starts_with("fail") {
            let cause = Cause::Diverged { pod: "web-0".into(), message: String::new() };
            self.write(vec![Entry::Denied { revision: revision(run.into()), cause: cause.clone() }]);
            return self.restore(cause);
        }
        if verb == "abort" {
            return self.end(RunOutcome::Aborted { by: "ann@desk".into() });
        }
        self.write(vec![Entry::Passed { step: 0, throttling: None }]);
        if verb == "adopt" {
            self.edit_template(setting);
        }
        self.end(if verb == "adopt" { RunOutcome::Persisted } else { RunOutcome::ValidatedWithoutPersistence });
    }

    fn highest_by_hand(&self) -> ContainerResources {
        let is_only_on_pods =
            |value: &&Setting| self.on_pods.iter().any(|pod| pod.has(value)) && !self.workload.template.gives(value);
        self.by_hand.iter().filter(is_only_on_pods).max_by_key(|value| value.amount).into_iter().cloned().collect()
    }

    fn roll_back(&mut self) {
        let cause = Cause::Requested { by: "ann@desk".into() };
        let selected = self.undo().select(
            RollbackScope::Name,
            &WorkloadFacts::of(&self.workload, &self.pods(), &self.record),
            self.now,
        );
        if let Ok(selected) = selected {
            // The rollback of a change that the last run has not made is a run of its own.
            let last = self.record.all_runs().pop();
            self.earlier_runs.extend(last.filter(|last| last.started.run != selected.run.started.run));
            self.write(selected.intent.first_entries(&self.record, "ann@desk").unwrap());
        } else {
            // The story records no adoption, so it restores the template itself.
            self.write(vec![Entry::RollbackStarted { cause: cause.clone(), is_abort: false }]);
            let template = self.record.run.as_ref().unwrap().started.template.clone();
            template.settings().for_each(|setting| self.edit_template(setting));
        }
        self.restore(cause);
    }

    fn restore(&mut self, cause: Cause) {
        let run = self.record.run.as_ref().unwrap();
        let mut baseline = run.distinct_baselines().remove(0);
        if !run.started.task.is_rollout() {
            baseline = crate::core::model::resources::restrict_to_keys(&baseline, &run.started.target);
        }
        let own = self
            .pods()
            .into_iter()
            .map(|pod| run.pods.get(&pod.uid).map(|pod| (*pod.baseline).clone()))
            .collect::<Vec<_>>();
        baseline.settings().for_each(|setting| self.resize(&setting));
        for (values, own) in self.on_pods.iter_mut().zip(own) {
            own.iter().flat_map(ContainerResources::settings).for_each(|setting| values.set(setting));
        }
        self.end(RunOutcome::RolledBack { cause });
    }
}
