//! Confirmation to work on a workload whose lease another process may hold.

/// The flags that answer the prompt in advance.
#[derive(Clone, Copy, Debug)]
pub struct Consent {
    pub yes: bool,
    pub supersede: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Agreed {
    No,
    Yes,
    /// Also allows asking the lease holder to stop.
    TakeOver(Rival),
}

/// The lease holder that may be superseded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Rival {
    Anybody,
    /// The holder that the prompt named.
    Named(String),
}

impl Consent {
    /// An interactive yes supersedes the holder that the prompt `named`. `--yes` alone does not: a script must not stop
    /// a run that it knows nothing about.
    pub fn given(self, answer: bool, named: Option<&str>) -> Agreed {
        match (answer, self.supersede, named) {
            (false, _, _) => Agreed::No,
            (true, true, _) => Agreed::TakeOver(Rival::Anybody),
            (true, false, Some(holder)) if !self.yes => Agreed::TakeOver(Rival::Named(holder.to_owned())),
            (true, false, _) => Agreed::Yes,
        }
    }
}

impl Agreed {
    /// Whether this holder may be superseded.
    pub fn covers(&self, holder: &str) -> bool {
        match self {
            Self::No | Self::Yes => false,
            Self::TakeOver(Rival::Anybody) => true,
            Self::TakeOver(Rival::Named(named)) => named == holder,
        }
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case::no_holder("", true, None, "")]
    #[case::ann_was_named("", true, Some("ann"), "ann")]
    #[case::a_no("", false, Some("ann"), "")]
    #[case::a_script("yes", true, Some("ann"), "")]
    #[case::a_script_with_supersede("yes supersede", true, None, "ann bob")]
    #[case::interactive_with_supersede("supersede", true, Some("ann"), "ann bob")]
    #[case::declined_with_supersede("supersede", false, Some("ann"), "")]
    fn which_holders_may_be_superseded(
        #[case] flags: &str,
        #[case] answer: bool,
        #[case] named: Option<&str>,
        #[case] want: &str,
    ) {
        let consent = Consent { yes: flags.contains("yes"), supersede: flags.contains("supersede") };
        let agreed = consent.given(answer, named);
        let stopped = ["ann", "bob"].into_iter().filter(|holder| agreed.covers(holder)).collect::<Vec<_>>();
        assert_eq!(stopped.join(" "), want);
        assert_eq!(agreed == Agreed::No, !answer);
    }
}
