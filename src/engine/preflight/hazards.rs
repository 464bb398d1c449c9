//! The hazards of a run before its start, from what its preflight has read anyway.

use super::PreflightRunner;
use crate::core::model::pod::PodView;
use crate::core::preflight::hazards::{Readings, Wanted, Write};
use crate::core::preflight::{PreflightReport, RunSpec};
use crate::engine::hazards::HazardReader;

impl<'a> PreflightRunner<'a> {
    pub(crate) const fn hazard_reader(&self) -> HazardReader<'a> {
        HazardReader { cluster: self.cluster, clock: self.clock }
    }

    /// Adds the heaps of the limits that only `--persist` lowers, because the pods have them already. The warnings about
    /// the team's annotations and about admission cover every value of a run, so neither is read here.
    pub(super) async fn readings(
        &self,
        preflight: &PreflightReport,
        spec: &RunSpec,
        replicas: &[&PodView],
    ) -> Readings {
        let write = preflight.write(spec, replicas);
        let lowered = write.lowered.settings().filter(|value| !write.lowered_in_place.has(value)).collect();
        let beyond_pods = Write { lowered, ..Write::default() };

        let mut readings = self.hazard_reader().read(&preflight.workload, &[], &[], &beyond_pods, Wanted::HEAPS).await;
        readings.heaps.extend(preflight.heap_checks.iter().cloned());
        Readings { usage: preflight.usage.clone(), ..readings }
    }
}
