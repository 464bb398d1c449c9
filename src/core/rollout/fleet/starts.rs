//! Which workloads start, which are left out, and what stops them all. A rollout executes the answer, and every preview
//! prints it.

use super::mode::{AfterRefusal, Order, RunMode};

/// A selected workload, with what its preflight has found.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate<'a> {
    pub context: Option<&'a str>,
    pub namespace: &'a str,
    pub prospect: Prospect,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Prospect {
    HasWork {
        /// It lowers a request or limit.
        frees_room: bool,
    },
    NothingToDo,
    /// Its values are denied or need new pods, which says nothing about other workloads.
    ValuesRefused,
    /// It is refused for a lack of quota or capacity, which another workload may free.
    LacksRoom,
    /// It is refused for another reason, or could not be read.
    Refused,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Start {
    Starts,
    /// It starts if an earlier workload has made room by then.
    AwaitsRoom,
    NothingToDo,
    LeftOut,
    /// Its refusal is the error of the command.
    StopsAll,
    /// It has work, but another workload stops all.
    HeldBack,
}

impl Start {
    pub(crate) const fn is_planned(self) -> bool {
        matches!(self, Self::Starts | Self::AwaitsRoom)
    }
}

/// The answer for each of the `candidates`, which are in the order of the selection.
pub(crate) fn choose_starts(mode: RunMode, candidates: &[Candidate<'_>]) -> Vec<Start> {
    let has_work = candidates.iter().any(|candidate| matches!(candidate.prospect, Prospect::HasWork { .. }));
    let start_of = |(index, candidate): (usize, &Candidate<'_>)| match candidate.prospect {
        Prospect::HasWork { .. } => Start::Starts,
        Prospect::NothingToDo => Start::NothingToDo,
        Prospect::LacksRoom if may_get_room(mode.order, candidates, index) => Start::AwaitsRoom,
        Prospect::ValuesRefused | Prospect::LacksRoom | Prospect::Refused => {
            after_refusal(mode.after_refusal, candidate.prospect, has_work)
        }
    };
    let starts = candidates.iter().enumerate().map(start_of).collect::<Vec<_>>();

    let is_stopped = starts.contains(&Start::StopsAll);
    starts.into_iter().map(|start| if is_stopped && start.is_planned() { Start::HeldBack } else { start }).collect()
}

fn after_refusal(rule: AfterRefusal, refused: Prospect, others_have_work: bool) -> Start {
    let is_left_out = match rule {
        AfterRefusal::StopAll => others_have_work && refused == Prospect::ValuesRefused,
        AfterRefusal::LeaveOutUnlessAll => others_have_work,
        AfterRefusal::LeaveOut => true,
    };
    if is_left_out { Start::LeftOut } else { Start::StopsAll }
}

fn may_get_room(order: Order, candidates: &[Candidate<'_>], index: usize) -> bool {
    let waiting = &candidates[index];
    let earlier = match order {
        Order::Given => &candidates[..index],
        Order::ByRisk => candidates,
    };
    let mut neighbours =
        earlier.iter().filter(|other| other.context == waiting.context && other.namespace == waiting.namespace);
    neighbours.any(|other| other.prospect == Prospect::HasWork { frees_room: true })
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::super::mode::ModeRequest;
    use super::Prospect::{LacksRoom, NothingToDo, Refused, ValuesRefused};
    use super::Start::{AwaitsRoom, HeldBack, LeftOut, Starts, StopsAll};
    use super::*;

    const GROWS: Prospect = Prospect::HasWork { frees_room: false };
    const SHRINKS: Prospect = Prospect::HasWork { frees_room: true };

    fn modes() -> [RunMode; 3] {
        let plain = ModeRequest { workloads: 2, ..ModeRequest::default() };
        [plain, ModeRequest { is_listed: true, ..plain }, ModeRequest { has_fleet_flag: true, ..plain }]
            .map(RunMode::of_rollout)
    }

    fn candidate(prospect: Prospect) -> Candidate<'static> {
        Candidate { context: None, namespace: "shop", prospect }
    }

    /// The columns are a sequence, a fleet without a flag, and a fleet with one.
    #[rstest]
    #[case([GROWS, SHRINKS], [[Starts, Starts]; 3])]
    #[case([GROWS, NothingToDo], [[Starts, Start::NothingToDo]; 3])]
    #[case([GROWS, Refused], [[HeldBack, StopsAll], [Starts, LeftOut], [Starts, LeftOut]])]
    #[case([GROWS, ValuesRefused], [[Starts, LeftOut]; 3])]
    #[case([GROWS, LacksRoom], [[HeldBack, StopsAll], [Starts, LeftOut], [Starts, LeftOut]])]
    #[case([SHRINKS, LacksRoom], [[Starts, AwaitsRoom]; 3])]
    #[case([LacksRoom, SHRINKS], [[StopsAll, HeldBack], [AwaitsRoom, Starts], [AwaitsRoom, Starts]])]
    #[case([ValuesRefused, Refused], [[StopsAll, StopsAll], [StopsAll, StopsAll], [LeftOut, LeftOut]])]
    fn each_mode_answers_for_each_prospect(#[case] prospects: [Prospect; 2], #[case] want: [[Start; 2]; 3]) {
        assert_eq!(modes().map(|mode| choose_starts(mode, &prospects.map(candidate))), want);
    }

    #[rstest]
    #[case(Candidate { namespace: "pay", ..candidate(SHRINKS) })]
    #[case(Candidate { context: Some("eu"), ..candidate(SHRINKS) })]
    fn a_decrease_elsewhere_makes_no_room(#[case] decrease: Candidate<'static>) {
        assert_eq!(choose_starts(modes()[2], &[decrease, candidate(LacksRoom)]), [Starts, LeftOut]);
    }
}
