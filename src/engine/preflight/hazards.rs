//! Collects the facts by which the decreases of a run are judged before its start.

use super::{PreflightDepth, PreflightRunner};
use crate::core::model::pod::PodView;
use crate::core::model::resources::ResourceKey;
use crate::core::preflight::hazards::{Readings, Wanted, Write};
use crate::core::preflight::{PreflightReport, RunSpec};
use crate::engine::hazards::HazardReader;

impl<'a> PreflightRunner<'a> {
    pub(crate) const fn hazard_reader(&self) -> HazardReader<'a> {
        HazardReader { cluster: self.cluster, clock: self.clock }
    }

    /// The plan has the heaps and the usage of the limits that the run lowers on the pods. This adds those of the values
    /// that it takes back or that only `--persist` lowers, and the history. The warnings about admission cover every
    /// value of a run, so that is not asked here.
    pub(super) async fn readings(
        &self,
        preflight: &PreflightReport,
        spec: &RunSpec,
        replicas: &[&PodView],
        depth: PreflightDepth,
    ) -> Readings {
        let (reader, workload) = (self.hazard_reader(), &preflight.workload);
        let write = preflight.write(spec, replicas);
        // `recommend` has computed its values from the history.
        let is_judged = preflight.is_judged(spec) && depth != PreflightDepth::Recommendation;

        let lowered = write.lowered.settings().filter(|value| !write.lowered_in_place.has(value)).collect();
        let beyond_pods = Write { lowered, ..Write::default() };
        let taken_back = Write::new(&write.taken_back, replicas.iter().copied(), &[]);
        let wanted = Wanted { usage: is_judged && preflight.usage.is_empty(), history: is_judged, ..Wanted::HEAPS };
        let runs = &preflight.record.summaries(preflight.at);
        let (mut readings, of_taken_back) = tokio::join!(
            reader.read(workload, replicas, runs, &beyond_pods, wanted),
            reader.read(workload, replicas, runs, &taken_back, wanted)
        );

        readings.heaps.extend(of_taken_back.heaps.into_iter().chain(preflight.heap_checks.iter().cloned()));
        readings.usage.merge(&of_taken_back.usage);
        readings.usage.merge(&preflight.usage);
        readings.not_checked.extend(of_taken_back.not_checked);

        if is_judged && !preflight.is_resumed(spec) && !spec.request.has_untrusted_prometheus {
            let source = &spec.policy.analysis.prometheus;
            let mut cuts = write.lowered_in_place.settings().filter(|value| value.slot.key == ResourceKey::RequestsCpu);
            if spec.wants_default_checks && cuts.any(|request| readings.usage.peak(&request.slot).is_none()) {
                // A request above an unknown usage is no hazard, so a failure needs no warning.
                Box::pin(self.add_cpu_usage(source, &workload.reference, replicas, &mut readings)).await.ok();
            }
            Box::pin(self.add_history(source, &workload.reference, replicas, &write, &mut readings)).await;
        }
        readings
    }
}
