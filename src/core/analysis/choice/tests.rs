//! Checks add up, whatever the change, the metrics and the flags are.

use proptest::prelude::*;
use proptest::sample::subsequence;

use super::*;
use crate::core::analysis::auto::Availability;
use crate::core::analysis::evaluator::evaluators;
use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::analysis::policy::{AnalysisPatch, PromqlCheck};

const WITH_METRICS: [&str; 7] =
    ["cpu-throttling", "cpu-pressure", "cpu-starvation", "memory-headroom", "memory-pressure", "latency", "errors"];

#[derive(Clone, Debug)]
struct Request {
    lowered: BTreeSet<ResourceKey>,
    /// The evaluators whose metrics exist.
    available: Vec<&'static str>,
    in_file: Option<Vec<&'static str>>,
    has_query_in_file: bool,
    analyze: Option<Vec<&'static str>>,
    has_promql_flag: bool,
    verify: bool,
}

struct Checks {
    run: BTreeSet<String>,
    /// Evaluators and subjects.
    listed: BTreeSet<String>,
}

fn any_list() -> impl Strategy<Value = Option<Vec<&'static str>>> {
    prop::option::of(subsequence([&WITH_METRICS[..], &["auto", "restarts", "promql"]].concat(), 1..=2))
}

prop_compose! {
    fn any_request()(
        lowered in subsequence(ResourceKey::ALL.to_vec(), 0..=4),
        available in subsequence(WITH_METRICS.to_vec(), 0..=7),
        in_file in any_list(),
        analyze in any_list(),
        [has_query_in_file, has_promql_flag, verify] in any::<[bool; 3]>(),
    ) -> Request {
        let lowered = lowered.into_iter().collect();
        Request { lowered, available, in_file, has_query_in_file, analyze, has_promql_flag, verify }
    }
}

fn query(name: &str) -> PromqlCheck {
    PromqlCheck { name: name.to_owned(), query: "up".to_owned(), above: Some(Decimal::ONE), below: None }
}

fn specs(names: Option<&Vec<&str>>) -> Option<Vec<EvaluatorSpec>> {
    names.map(|names| names.iter().copied().map(EvaluatorSpec::named).collect())
}

impl Request {
    fn policy(&self) -> AnalysisPolicy {
        let promql = self.has_query_in_file.then(|| vec![query("file")]);
        let file = AnalysisPatch { evaluators: specs(self.in_file.as_ref()), promql, ..AnalysisPatch::default() };
        let added_queries = Vec::from_iter(self.has_promql_flag.then(|| query("flag")));
        let flags =
            AnalysisPatch { evaluators: specs(self.analyze.as_ref()), added_queries, ..AnalysisPatch::default() };
        flags.apply_to(file.apply_to(AnalysisPolicy::default()))
    }

    fn availability(&self, evaluator: &str) -> Availability {
        if self.available.contains(&evaluator) {
            Availability::Available
        } else {
            Availability::Unavailable(GapReason::NoSeriesAtAll)
        }
    }

    /// As preflight resolves them.
    fn checks(&self) -> Checks {
        let choice = choose(&self.policy(), self.verify, &self.lowered);
        let mut policy = AnalysisPolicy { evaluators: choice.evaluators, ..self.policy() };
        let mut gaps = Vec::from_iter(choice.not_requested);

        if policy.selects(auto::NAME) {
            let candidates = auto::candidates(&policy, &self.lowered).into_iter();
            let results = candidates.map(|candidate| (candidate.clone(), self.availability(&candidate.spec.name)));
            let selection = auto::select(&policy, results.collect());
            policy.evaluators = selection.evaluators;
            gaps.extend(selection.not_checked);
        }

        Checks {
            run: evaluators(&policy).iter().map(|evaluator| evaluator.name()).collect(),
            listed: gaps.iter().flat_map(|gap| gap.subject.parts()).map(str::to_owned).collect(),
        }
    }
}

proptest! {
    #[test]
    fn adding_a_query_or_verify_removes_no_check(request in any_request()) {
        let before = request.checks().run;

        for more in [Request { has_promql_flag: true, ..request.clone() }, Request { verify: true, ..request }] {
            let after = more.checks().run;
            prop_assert!(after.is_superset(&before), "{before:?} became {after:?} with {more:?}");
        }
    }

    #[test]
    fn each_check_that_suits_the_change_is_run_or_listed(request in any_request()) {
        let Checks { run, listed } = request.checks();
        let is_analyzed = !run.is_empty() || (request.verify && !request.lowered.is_empty());
        let suitable = auto::candidates(&AnalysisPolicy::default(), &request.lowered).into_iter().filter(|_| is_analyzed);

        for candidate in suitable {
            let name = &candidate.spec.name;
            // Preflight itself compares the usage with a memory request.
            let is_made = run.contains(name) || (candidate.is_advisory() && request.available.contains(&name.as_str()));
            prop_assert!(is_made || listed.contains(name) || listed.contains(candidate.subject), "{name}");
        }
        for query in request.policy().promql {
            let name = promql::evaluator_name(&query.name);
            prop_assert!(run.contains(&name) || listed.contains(&name), "{name}");
        }
    }
}
