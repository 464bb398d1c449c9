//! The pause after a step. By default, it is there to let a lower value show its harm:
//!
//! | step | default pause |
//! |---|---|
//! | resizes no pod, and has no analysis | none |
//! | only raises values, restarts no container, and has no analysis | none |
//! | follows the first of a run that changes only requests which no HPA measures, restarts nothing, and has no analysis | none |
//! | any other | one minute |
//!
//! A pause that the user has given always applies. So does that of a run that a version before 0.11.0 has started.

use crate::core::model::pod::stalled_resize::accepted_resources;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::policy::within_a_year;
use crate::core::model::pod::PodView;
use crate::core::model::pod::stalled_resize::settled_resources;
use crate::core::model::recommendation::duration_text::parse_unbounded;
use crate::core::model::resources::{ContainerResources, Resources};
use crate::core::record::standing::Direction;

const DEFAULT_PAUSE: Duration = Duration::from_mins(1);

/// What follows a step whose pods are at target and ready.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Pause {
    /// The user has given none. It is written as its duration, so a record says beside the policy that it is this one.
    Default,
    Timed(Duration),
    /// The run stops until a user approves the next step.
    Manual,
}

/// What a resize does to a pod. That of a step is the greatest among its pods.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ResizeEffect {
    Unchanged,
    Raised,
    /// It lowers a value or restarts a container, or the record does not say.
    #[default]
    MayHarm,
}

impl Pause {
    /// How long a step waits.
    pub(crate) fn after(self, effect: ResizeEffect, is_analyzed: bool) -> Duration {
        let has_purpose = is_analyzed || effect == ResizeEffect::MayHarm;
        if self == Self::Default && !has_purpose { Duration::ZERO } else { self.duration() }
    }

    /// The longest that a step waits.
    pub const fn duration(self) -> Duration {
        match self {
            Self::Default => DEFAULT_PAUSE,
            Self::Timed(duration) => duration,
            Self::Manual => Duration::ZERO,
        }
    }

    /// Parses `manual`, or a duration of at most a year.
    pub fn parse(text: &str) -> Result<Self, String> {
        let pause = Self::try_from(text.to_owned())?;
        within_a_year(pause.duration()).map(|_| pause)
    }
}

impl ResizeEffect {
    /// Both the spec and the status count, because a resize that the node has accepted is still to come.
    pub(crate) fn on(pod: &PodView, target: &ContainerResources) -> Self {
        let mut effect = Self::Unchanged;
        for (name, values) in target {
            let Some(container) = pod.containers.get(name.as_str()) else { continue };
            for before in [accepted_resources(pod, container), settled_resources(pod, container)] {
                let changes = values.changes_from(&before.with_implied_requests());
                if container.restarts_for(&changes) || lowers(&changes, &before) {
                    return Self::MayHarm;
                }
                if !changes.is_empty() {
                    effect = Self::Raised;
                }
            }
        }
        effect
    }

    pub(crate) fn of_all(effects: impl IntoIterator<Item = Self>) -> Self {
        effects.into_iter().max().unwrap_or(Self::Unchanged)
    }

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
    pub(crate) const fn may_harm(&self) -> bool {
        matches!(self, Self::MayHarm)
    }
}

fn lowers(changes: &Resources, before: &Resources) -> bool {
    let before = before.with_implied_requests();
    changes.present().any(|(key, amount)| Direction::of(key, before.get(key), Some(amount)) == Direction::Cut)
}

impl From<Duration> for Pause {
    fn from(duration: Duration) -> Self {
        Self::Timed(duration)
    }
}

impl TryFrom<String> for Pause {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        if text == "manual" {
            return Ok(Self::Manual);
        }
        parse_unbounded(&text).map(Self::Timed).map_err(|error| format!("{error}, or manual"))
    }
}

impl From<Pause> for String {
    fn from(pause: Pause) -> Self {
        match pause {
            Pause::Default | Pause::Timed(_) => humantime::format_duration(pause.duration()).to_string(),
            Pause::Manual => "manual".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::ResizeEffect::{MayHarm, Raised, Unchanged};
    use super::*;
    use crate::core::testing::{containers, parse_resources, pod};

    /// In seconds: without an analysis, and with one.
    #[rstest]
    #[case(Pause::Default, Unchanged, [0, 60])]
    #[case(Pause::Default, Raised, [0, 60])]
    #[case(Pause::Default, MayHarm, [60, 60])]
    #[case(Pause::Timed(DEFAULT_PAUSE), Unchanged, [60, 60])]
    #[case(Pause::Timed(DEFAULT_PAUSE), Raised, [60, 60])]
    #[case(Pause::Timed(Duration::from_secs(5)), MayHarm, [5, 5])]
    #[case(Pause::Manual, Raised, [0, 0])]
    fn only_the_default_pause_depends_on_the_step(
        #[case] pause: Pause,
        #[case] effect: ResizeEffect,
        #[case] expected: [u64; 2],
    ) {
        assert_eq!([false, true].map(|is_analyzed| pause.after(effect, is_analyzed).as_secs()), expected);
    }

    /// The spec has a CPU request of 100m, and a change of memory restarts the container.
    #[rstest]
    #[case::the_same("100m", "requests.cpu=100m", Unchanged)]
    #[case::higher("100m", "requests.cpu=200m", Raised)]
    #[case::lower("100m", "requests.cpu=50m", MayHarm)]
    #[case::a_new_limit("100m", "requests.cpu=200m,limits.cpu=1", MayHarm)]
    #[case::a_restart("100m", "requests.memory=1Gi", MayHarm)]
    #[case::an_unfinished_increase("50m", "requests.cpu=100m", Raised)]
    #[case::an_unfinished_decrease("200m", "requests.cpu=100m", MayHarm)]
    fn the_effect_follows_from_the_spec_and_the_status(
        #[case] in_status: &str,
        #[case] target: &str,
        #[case] expected: ResizeEffect,
    ) {
        let actual = parse_resources(&format!("requests.cpu={in_status}"));
        let mut pod = pod(&[("app", "requests.cpu=100m")]);
        let container = pod.containers.get_mut("app").unwrap();
        container.restarts_on.memory = true;
        container.allocated = Some(actual.requests);
        container.actual = Some(actual);

        assert_eq!(ResizeEffect::on(&pod, &containers(&[("app", target)])), expected);
    }
}
