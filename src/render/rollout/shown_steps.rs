//! The steps of a run as its progress numbers them: without those that add no pod.

use crate::core::model::recommendation::steps::Share;
use crate::core::rollout::event::Event;

#[derive(Clone, Debug, Default)]
pub(crate) struct ShownSteps(Vec<Step>);

#[derive(Clone, Debug)]
struct Step {
    share: Share,
    adds_pods: bool,
}

impl ShownSteps {
    pub(crate) fn planned(shares: &[Share], eligible: usize) -> Self {
        let mut steps = Vec::<Step>::new();
        for share in shares {
            let adds_pods = steps.iter().all(|earlier| earlier.share.of(eligible) < share.of(eligible));
            steps.push(Step { share: *share, adds_pods });
        }
        Self(steps)
    }

    /// `2 of 3`.
    pub(crate) fn position(&self, step: usize) -> String {
        format!("{} of {}", self.number(step), self.count())
    }

    pub(crate) fn apply(&mut self, event: &Event) {
        match event {
            Event::Started(started) => *self = Self::planned(&started.steps, started.eligible),
            Event::StepStarted { step, share, pods, .. } => {
                let Some(planned) = self.0.get_mut(*step) else { return };
                planned.adds_pods |= !pods.is_empty();
                // A rescue has made this step the last.
                if planned.share != *share {
                    planned.share = *share;
                    self.0.truncate(step + 1);
                }
            }
            _ => {}
        }
    }

    pub(crate) fn contains(&self, step: usize) -> bool {
        self.0.get(step).is_some_and(|step| step.adds_pods)
    }

    /// The one-based number of a zero-based step.
    pub(crate) fn number(&self, step: usize) -> usize {
        self.0.iter().take(step + 1).filter(|step| step.adds_pods).count()
    }

    pub(crate) fn count(&self) -> usize {
        self.number(self.0.len())
    }
}
