//! `--waves`: a sequence of contexts, or growing shares of the workloads.

use std::str::FromStr;

use crate::core::model::recommendation::steps::{Share, Steps};

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Waves {
    /// One wave per kubeconfig context, in this order.
    Contexts(Vec<String>),
    /// Cumulative counts or percentages of the workloads.
    Shares(Steps),
}

impl FromStr for Waves {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let items = text.split(',').map(str::trim).collect::<Vec<_>>();
        if items.iter().any(|item| item.is_empty()) {
            return Err("expected contexts such as staging,eu, or percentages such as 10%,100%".to_owned());
        }
        if items.iter().any(|item| item.parse::<Share>().is_err()) {
            return Ok(Self::Contexts(items.into_iter().map(str::to_owned).collect()));
        }
        text.parse()
            .map(Self::Shares)
            .map_err(|error: crate::core::model::recommendation::steps::ShareError| error.to_string())
    }
}

impl Waves {
    /// The wave index of each workload. `contexts` has each workload's context, in start order. Workloads in no wave
    /// come last.
    pub fn assign(&self, contexts: &[Option<&str>]) -> Vec<usize> {
        match self {
            Self::Contexts(order) => {
                let wave = |context: Option<&str>| {
                    let position = order.iter().position(|name| Some(name.as_str()) == context);
                    position.unwrap_or(order.len())
                };
                contexts.iter().copied().map(wave).collect()
            }
            Self::Shares(steps) => {
                let wave_ends = steps.shares().iter().map(|share| share.of(contexts.len())).collect::<Vec<_>>();
                (0..contexts.len()).map(|index| wave_ends.iter().take_while(|end| index >= **end).count()).collect()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case::contexts("staging,eu", &["eu", "staging", "us", "eu"], &[1, 0, 2, 1])]
    #[case::shares("25%,100%", &["a", "a", "a", "a"], &[0, 1, 1, 1])]
    #[case::numbers("1,3", &["a", "a", "a", "a"], &[0, 1, 1, 2])]
    fn each_workload_has_its_wave(#[case] text: &str, #[case] contexts: &[&str], #[case] want: &[usize]) {
        let contexts = contexts.iter().map(|name| Some(*name)).collect::<Vec<_>>();
        assert_eq!(text.parse::<Waves>().unwrap().assign(&contexts), want);
    }

    #[test]
    fn waves_that_shrink_or_have_no_name_are_refused() {
        assert!(["", "a,,b", "50%,10%"].iter().all(|text| text.parse::<Waves>().is_err()));
    }
}
