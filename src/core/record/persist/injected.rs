//! Containers that are injected at admission, whose values no template can keep.

use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::WorkloadRef;
use crate::core::record::standing::lapse::ValuesError;

/// Removes the containers that are `injected` at admission, which no template or manifest has. Returns the note that
/// says so, if there were any.
pub(crate) fn drop_injected(
    workload: &WorkloadRef,
    values: &mut ContainerResources,
    injected: &ContainerResources,
) -> Result<Option<String>, ValuesError> {
    let names = values.keys().filter(|name| injected.contains_key(*name)).cloned().collect::<Vec<_>>();
    if names.is_empty() {
        return Ok(None);
    }
    let message = format!(
        "the template of {workload} does not contain injected containers, such as service mesh sidecars: {}",
        names.join(", ")
    );
    if names.len() == values.len() {
        return Err(ValuesError::OnlyInjected { message });
    }
    values.retain(|name, _| !injected.contains_key(name));
    Ok(Some(format!("skipped: {message}; set their resources in the injector's configuration")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::testing::{containers, workload};

    #[test]
    fn injected_containers_are_dropped_unless_nothing_is_left() {
        let (web, injected) = (workload("").reference, containers(&[("mesh", "requests.cpu=20m")]));
        let mut values = containers(&[("app", "requests.cpu=50m"), ("mesh", "requests.cpu=20m")]);
        assert!(drop_injected(&web, &mut values, &injected).unwrap().unwrap().contains("sidecars: mesh;"));
        assert_eq!(values, containers(&[("app", "requests.cpu=50m")]));
        assert_eq!(drop_injected(&web, &mut values, &injected), Ok(None));
        assert!(matches!(drop_injected(&web, &mut injected.clone(), &injected), Err(ValuesError::OnlyInjected { .. })));
    }
}
