//! What a command that writes has done as a whole. Only this decides its exit code, unless it ends with an error.

use crate::core::base::exit::Exit;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CommandOutcome {
    NothingToDo,
    /// The user has declined the prompt.
    Cancelled,
    /// A dry run.
    Previewed,
    Written,
    /// It has left out a workload or a cluster, and nothing worse has happened.
    Partial,
    /// It has left out every workload.
    Refused,
    /// The worst of its runs or evictions, as their results report it.
    Reported(Exit),
}

impl CommandOutcome {
    pub(crate) const fn exit(self) -> Exit {
        match self {
            Self::NothingToDo | Self::Cancelled | Self::Previewed | Self::Written => Exit::Done,
            Self::Partial => Exit::PartiallyDone,
            Self::Refused => Exit::Refused,
            Self::Reported(exit) => exit,
        }
    }

    /// For an undo that has left a higher value.
    pub(crate) fn incomplete_if(self, keeps_values: bool) -> Self {
        if keeps_values { Self::Reported(self.exit().max(Exit::RollbackIncomplete)) } else { self }
    }

    pub(crate) fn partial_if(self, has_left_out: bool) -> Self {
        if has_left_out && self.exit() < Self::Partial.exit() { Self::Partial } else { self }
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case(CommandOutcome::NothingToDo, 0, 8)]
    #[case(CommandOutcome::Previewed, 0, 8)]
    #[case(CommandOutcome::Reported(Exit::Done), 0, 8)]
    #[case(CommandOutcome::Refused, 7, 7)]
    #[case(CommandOutcome::Reported(Exit::RolledBack), 3, 3)]
    fn leaving_something_out_is_no_success_and_hides_no_failure(
        #[case] outcome: CommandOutcome,
        #[case] whole: u8,
        #[case] partial: u8,
    ) {
        assert_eq!([false, true].map(|has_left_out| outcome.partial_if(has_left_out).exit().code()), [whole, partial]);
    }
}
