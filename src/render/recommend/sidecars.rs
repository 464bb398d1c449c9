//! The annotations that give a mesh's sidecars their recommended values.

use serde_json::{Map, Value, json};

use super::findings::{MAX_NAMES, line};
use super::rules::amounts;
use super::{RecommendView, reasons};
use crate::core::model::suggestion::Hint;
use crate::core::recommend::{Capacity, SidecarRecommendation};
use crate::render::pull_request::{Section, code, prose};
use crate::render::term::page::Page;
use crate::render::term::text::plural;

/// The sentence before [`annotation_lines`].
pub(super) fn lead(sidecar: &SidecarRecommendation) -> String {
    let name = &sidecar.container.name;
    let purpose = amounts(sidecar.frees)
        .map_or_else(|| format!("to resize {name}"), |freed| format!("to free {freed} of {name}"));
    format!("{purpose}, add these annotations to the pod template, which replaces the pods:")
}

pub(super) fn annotation_lines(sidecar: &SidecarRecommendation) -> Vec<String> {
    sidecar.annotations.iter().map(|(name, value)| format!("{name}: \"{value}\"")).collect()
}

pub(super) fn add(view: &RecommendView, has_details: bool, page: &mut Page) {
    let all = view.workloads.iter().flat_map(|workload| workload.sidecars.iter().map(move |one| (workload, one)));
    let changed = all.filter(|(_, sidecar)| !sidecar.annotations.is_empty()).collect::<Vec<_>>();
    if changed.len() > MAX_NAMES && !has_details {
        let frees = changed.iter().map(|(_, sidecar)| sidecar.frees).sum::<Capacity>();
        let freed = amounts(frees).map_or_default(|freed| format!(" and free {freed}"));
        let count = plural(changed.len(), "injected sidecar");
        page.field("sidecars", &format!("-o wide has the annotations that resize {count}{freed}"));
        return;
    }

    let mut lines = Vec::new();
    for (workload, sidecar) in changed {
        lines.push(line(view, &view.workload_name(workload), lead(sidecar)));
        lines.extend(annotation_lines(sidecar).into_iter().map(Hint::from));
        if view.workloads.len() == 1 {
            lines.extend(reasons(&sidecar.container, |_| "").map(|(_, reason)| reason.into()));
        }
    }
    page.messages("sidecars", lines);
}

pub(super) fn markdown(view: &RecommendView) -> Section {
    let mut section = Section::table("Injected sidecars", &["Workload", "Step"]);
    for workload in &view.workloads {
        for sidecar in workload.sidecars.iter().filter(|sidecar| !sidecar.annotations.is_empty()) {
            let annotations = annotation_lines(sidecar).iter().map(|line| code(line)).collect::<Vec<_>>();
            let step = format!("{} {}", prose(&lead(sidecar)), annotations.join(", "));
            section.row(&[&code(&view.workload_name(workload)), &step]);
        }
    }
    section
}

pub(super) fn json(sidecar: &SidecarRecommendation) -> Value {
    let annotations = sidecar.annotations.iter().map(|(name, value)| ((*name).to_owned(), json!(value)));
    let mut document = json!(sidecar.container);
    document["annotations"] = annotations.collect::<Map<_, _>>().into();
    document["frees"] = json!(sidecar.frees);
    document
}
