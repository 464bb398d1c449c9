//! `-o csv`: a row for each container. Its new amounts are those of `-o yaml`.

use super::{RecommendView, findings, sidecars};
use crate::core::model::recommendation::sheet_columns::{NAME_COLUMNS, kind_cell};
use crate::core::model::resources::Resources;
use crate::core::model::suggestion::Hint;
use crate::core::recommend::WorkloadRecommendation;
use crate::render::spreadsheet::{ContainerCells, amount_titles, table};

pub(crate) fn csv(view: &RecommendView, has_header: bool) -> String {
    let names = NAME_COLUMNS.into_iter().chain(["Pods"]).map(str::to_owned);
    let header = names.chain(amount_titles(true)).chain(["Notes".to_owned()]).collect();
    table(
        has_header.then_some(header).into_iter().chain(view.workloads.iter().flat_map(|workload| rows(view, workload))),
    )
}

fn rows(view: &RecommendView, workload: &WorkloadRecommendation) -> Vec<Vec<String>> {
    let subject = &workload.workload;
    let in_file = workload.for_file();
    let kind = in_file.as_ref().map_or_else(|| subject.kind.clone(), |one| kind_cell(one.workload.kind));

    let mut rows = Vec::new();
    for (name, current) in &workload.current {
        let sidecar = workload.sidecars.iter().find(|one| one.container.name == *name);
        let examined = workload.containers.iter().find(|one| one.name == *name).or(sidecar.map(|one| &one.container));
        let mut used = Resources::default();
        for (key, basis) in examined.iter().flat_map(|container| &container.bases) {
            used.set(*key, Some(basis.used));
        }
        let new = in_file.as_ref().and_then(|one| one.containers().get(name)).copied().unwrap_or_default();

        let mut notes = Vec::from_iter(workload.skipped.as_ref().map(|reason| format!("skipped: {reason}")));
        notes.extend(findings::new_pods(workload).iter().map(Hint::to_data));
        notes.extend(findings::manual_steps(workload).iter().map(Hint::to_data));
        notes.extend(examined.iter().flat_map(|container| &container.risks).map(|risk| format!("at risk: it {risk}")));
        notes.extend(sidecar.into_iter().flat_map(sidecars::annotation_lines));
        notes.extend(
            view.notes(workload).into_iter().filter(|note| note.kind.is_serious()).map(|note| note.text.to_data()),
        );

        let names = [&subject.namespace, &kind, &subject.name, name, &workload.pods.to_string()].map(String::clone);
        let amounts = ContainerCells { current: *current, used: used.requests, new: Some(new) }.cells();
        rows.push(names.into_iter().chain(amounts).chain([notes.join(". ")]).collect());
    }
    rows
}
