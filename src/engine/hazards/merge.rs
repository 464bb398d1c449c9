//! The hazards of values that a merge or deploy gives to a template without a hold.

use serde_json::Value;

use super::{Subject, heaps};
use crate::core::analysis::source::PrometheusSource;
use crate::core::model::resources::ContainerResources;
use crate::core::preflight::hazards::{Hazard, Wanted, Write};
use crate::core::record::current::current_values;
use crate::engine::preflight::PreflightRunner;

impl PreflightRunner<'_> {
    /// The gate asks admission itself, because that concerns increases too. `template` is the pod template that
    /// arrives, which may have another heap. It is `null` for a chart that is not rendered.
    pub(crate) async fn merge_hazards(
        &self,
        subject: &Subject<'_>,
        values: &ContainerResources,
        template: &Value,
        prometheus: impl FnOnce() -> PrometheusSource,
    ) -> Vec<Hazard> {
        let Subject { workload, pods, record, .. } = *subject;
        let write = Write::new(values, [], &[current_values(workload, pods, record)]);
        if write.lowered.is_empty() {
            return Vec::new();
        }

        let replicas = subject.replicas();
        let runs = &record.summaries(self.clock.now());
        let reader = self.hazard_reader();
        let wanted = Wanted { usage: !replicas.is_empty(), heaps: template.is_null(), ..Wanted::HARM };
        let mut readings = Box::pin(reader.read(workload, &replicas, runs, &write, wanted)).await;
        if !template.is_null() {
            readings.heaps = heaps::of_template(self.cluster, workload, template, &write.lowered_memory_limits()).await;
        }
        Box::pin(self.add_history(&prometheus(), &workload.reference, &replicas, &write, &mut readings)).await;

        reader.judge(subject, runs, &write, &readings)
    }
}
