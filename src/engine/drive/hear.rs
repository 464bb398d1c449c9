//! Input handling of the reconcile loop: responses, watch events and outages are stored for the next reconcile.

use tokio::time::Instant;

use super::super::hold::Renewed;
use super::{Input, LISTS_WITHIN, LOOK_EVERY, Loop, RECORD_EVERY, STOOD_STILL, WORKLOAD_EVERY, lost_to_somebody};
use crate::clock::Moment;
use crate::cluster::{Cluster, ClusterError, PodChange};
use crate::core::lock::readable;
use crate::core::rollout::observation::{Command, ResizeAnswer};
use crate::core::rollout::outcome::Stop;
use crate::engine::chore::Chore;
use crate::engine::hold::Hold;
use crate::engine::journal::{Appended, Journal};
use crate::store::{Store, StoreError};

impl<C: Cluster + Sync, S: Store + Sync> Loop<'_, C, S> {
    pub(super) fn note(&mut self, input: Input, journal: &mut Journal) {
        match input {
            Input::Resized(uid, answer, pod) => {
                if let Some(pod) = pod {
                    self.sighting.see(pod);
                }
                self.answers.push((uid, answer));
            }
            Input::ReadAgain(uid, message, read) => {
                if let Ok(pod) = read {
                    self.sighting.see_read(&uid, pod);
                }
                self.answers.push((uid, ResizeAnswer::Lost { message }));
            }
            Input::Renewed(hold, renewed) => self.note_renewed(hold, renewed),
            Input::Measured(measured) => self.measured = Some(measured),
            Input::Kept(kept) => self.kept = Some(kept),
            Input::Startup(response) => self.startup = Some(response),
            Input::Pulse(answer) => self.pulse.note(&answer, self.by.clock.now()),
            Input::Budget(asked, budget) => self.allowance.note(asked, budget),
            Input::Workload(seen, displaced) => {
                self.workload.ends(WORKLOAD_EVERY);
                if let (Some(known), Some(seen)) = (&mut self.displaced, displaced) {
                    known.note(seen);
                }
                if let Err(error @ ClusterError::Forbidden { .. }) = &*seen {
                    self.note_refused(error.to_string());
                }
                if let Ok(workload) = *seen {
                    self.sighting.see_workload(workload);
                    if self.record_gone && self.sighting.known_workload().is_some() && self.namespace_ends {
                        self.workload.due = Instant::now() + LOOK_EVERY;
                    } else if self.record_gone && self.sighting.known_workload().is_some() {
                        let message = "the record was deleted during the run".to_owned();
                        self.stop = Some(Stop::Refused { message });
                    }
                }
            }
            Input::Record(version, read) => {
                self.record.ends(RECORD_EVERY);
                match *read {
                    Err(error @ StoreError::Forbidden { .. }) => self.note_refused(error.to_string()),
                    // Ignore a read that predates this process's last write.
                    Ok(Some(stored)) if version == journal.version => match journal.take_in(stored) {
                        Appended::Done => {}
                        Appended::Lost => self.stop = Some(lost_to_somebody()),
                        Appended::Vanished => self.record_missing = true,
                    },
                    _ => {}
                }
            }
        }
    }

    pub(super) fn note_change(&mut self, change: PodChange) {
        if !matches!(change, PodChange::Blind(_)) {
            self.pulse.hear();
        }
        self.sighting.note(change, self.by.clock.now());
    }

    /// After a suspension, relists the pods. Nothing is evaluated or sent until that completes.
    pub(super) fn note_gap(&mut self) {
        let (moment, since) = std::mem::replace(&mut self.looked, (Moment::now(), self.by.clock.now()));
        let gap = moment.elapsed();
        if gap >= STOOD_STILL
            && let Some(workload) = self.sighting.known_workload()
        {
            self.pods = self.by.cluster.watch(&workload, None);
            let message = format!("no pod updates were processed for {}s; relisting pods", gap.as_secs());
            self.sighting.note(PodChange::Blind(message), since);
            self.listing_until = Some(Instant::now() + LISTS_WITHIN);
        }
    }

    pub(super) fn note_silence(&mut self) {
        let now = self.by.clock.now();
        self.pulse.look(now);
        let unsafe_hold = !self.hold.is_safe();
        let known = self.unsafe_hold.take().filter(|_| unsafe_hold);
        let words = || (now, "the lease was not renewed in time".to_owned());
        self.unsafe_hold = known.or_else(|| unsafe_hold.then(words));
        self.time.pass(self.silence().is_some(), self.pulse.heard, STOOD_STILL);
    }

    /// The record was deleted, either with its workload or by a user.
    pub(super) fn note_vanished(&mut self) {
        self.record_gone = true;
        self.workload.due = Instant::now();
    }

    /// A permission was revoked. Drain pending requests and record the stop if possible. Without a pod list or a valid
    /// lease, stop immediately.
    pub(super) fn note_refused(&mut self, message: String) {
        if self.sighting.listed && self.hold.is_safe() {
            self.command = Some(Command::Refused { message });
        } else {
            self.stop = Some(Stop::Refused { message });
        }
    }

    pub(super) fn note_renewed(&mut self, hold: Hold, renewed: Renewed) {
        self.hold = hold;
        let mut next = Instant::now() + LOOK_EVERY;
        match renewed {
            Renewed::Yes => {
                self.unanswered = None;
                next = self.hold.next_renewal();
            }
            Renewed::Refused(message) => self.note_refused(message),
            Renewed::NamespaceEnds => {
                self.namespace_ends = true;
                self.note_vanished();
            }
            Renewed::Unknown(message) => {
                self.unanswered.get_or_insert((self.by.clock.now(), message));
            }
            Renewed::Lost(holder) => self.stop = Some(Stop::LostLock { holder: readable(&holder), became: None }),
        }
        self.renewal = Chore::at(next);
    }
}
