//! Confirmation to work on a workload whose lease another process may hold.

/// The flags that answer the prompt in advance.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ConsentFlags {
    pub yes: bool,
    pub supersede: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ConsentDecision {
    No,
    Yes,
    /// Also allows asking the lease holder to stop.
    TakeOver(SupersedeScope),
}

/// The lease holder that may be superseded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum SupersedeScope {
    AnyHolder,
    /// The holder that the prompt named.
    Named(String),
}

impl ConsentFlags {
    /// An interactive yes supersedes `named_holder`, the holder that the prompt named. `--yes` alone does not: a script
    /// must not stop a run that it knows nothing about.
    pub(crate) fn resolve(self, is_confirmed: bool, named_holder: Option<&str>) -> ConsentDecision {
        match (is_confirmed, self.supersede, named_holder) {
            (false, _, _) => ConsentDecision::No,
            (true, true, _) => ConsentDecision::TakeOver(SupersedeScope::AnyHolder),
            (true, false, Some(holder)) if !self.yes => {
                ConsentDecision::TakeOver(SupersedeScope::Named(holder.to_owned()))
            }
            (true, false, _) => ConsentDecision::Yes,
        }
    }
}

impl ConsentDecision {
    /// Whether this holder may be superseded.
    pub(crate) fn may_supersede(&self, holder: &str) -> bool {
        match self {
            Self::No | Self::Yes => false,
            Self::TakeOver(SupersedeScope::AnyHolder) => true,
            Self::TakeOver(SupersedeScope::Named(named_holder)) => named_holder == holder,
        }
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case::no_holder("", true, None, "")]
    #[case::interactive_with_a_named_holder("", true, Some("ann"), "ann")]
    #[case::declined("", false, Some("ann"), "")]
    #[case::a_script("yes", true, Some("ann"), "")]
    #[case::a_script_with_supersede("yes supersede", true, None, "ann bob")]
    #[case::interactive_with_supersede("supersede", true, Some("ann"), "ann bob")]
    #[case::declined_with_supersede("supersede", false, Some("ann"), "")]
    fn which_holders_may_be_superseded(
        #[case] flags: &str,
        #[case] is_confirmed: bool,
        #[case] named_holder: Option<&str>,
        #[case] want: &str,
    ) {
        let consent = ConsentFlags { yes: flags.contains("yes"), supersede: flags.contains("supersede") };
        let decision = consent.resolve(is_confirmed, named_holder);
        let superseded = ["ann", "bob"].into_iter().filter(|holder| decision.may_supersede(holder)).collect::<Vec<_>>();
        assert_eq!(superseded.join(" "), want);
        assert_eq!(decision == ConsentDecision::No, !is_confirmed);
    }
}
