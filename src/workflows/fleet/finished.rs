//! The workloads that an earlier `rollout` has finished. With `--keep-going`, they get no preflight, so that a repeated
//! rollout costs what is left.

use futures::stream::{StreamExt as _, iter};

use crate::cli::session::{CONCURRENT_READS, Session};
use crate::clock::Clock as _;
use crate::core::preflight::RunSpec;
use crate::core::record::persist::Persist;
use crate::core::record::standing::WorkloadFacts;
use crate::core::rollout::final_check::FinalCheck;
use crate::workflows::pipeline::{Clusters, Operation, Target};
use crate::workflows::validated_values::WorkloadState;

/// One answer for each target.
pub(super) async fn find(targets: &[Target<'_>], clusters: &Clusters) -> Vec<bool> {
    let mut finished = vec![false; targets.len()];
    for session in &clusters.sessions {
        let own = targets.iter().enumerate().filter(|(_, target)| std::ptr::eq(target.session, session));
        let (indices, specs): (Vec<_>, Vec<_>) =
            own.filter_map(|(index, target)| Some((index, skippable(target)?))).unzip();

        let snapshot = session.read_only_snapshot();
        let unread = specs.iter().filter(|spec| spec.branch.is_none());
        snapshot.start_hold_informers(unread.map(|spec| &spec.recommendation.workload));
        let answers = iter(specs).map(|spec| is_finished(&snapshot, spec)).buffered(CONCURRENT_READS);
        for (index, answer) in indices.into_iter().zip(answers.collect::<Vec<_>>().await) {
            finished[index] = answer;
        }
    }
    finished
}

/// `None` if the run may have more to do than to resize the pods.
fn skippable<'a>(target: &'a Target<'_>) -> Option<&'a RunSpec> {
    let Operation::Rollout(args, spec) = &target.operation else { return None };
    let only_resizes = spec.policy.persist == Persist::None && spec.policy.verify_startup.is_none();
    (args.skips_finished() && only_resizes).then_some(spec)
}

/// The preflight reports a workload that cannot be read.
async fn is_finished(snapshot: &Session, spec: &RunSpec) -> bool {
    if let Some(branch) = &spec.branch {
        return branch.is_finished;
    }

    let state = WorkloadState::find(snapshot, &spec.recommendation.workload).await;
    let Ok(WorkloadState { workload: Some(live), record, pods, .. }) = state else { return false };
    FinalCheck::is_finished(
        &WorkloadFacts::of(&live, &pods, &record),
        spec.recommendation.containers(),
        snapshot.clock.now(),
    )
}
