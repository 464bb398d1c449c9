//! The columns of `-o csv`, which `-f` reads again.

use crate::core::model::resources::ResourceKey;
use crate::core::model::workload::WorkloadKind;

pub(crate) const MIB: u64 = 1 << 20;

/// The columns that name a container.
pub(crate) const NAME_COLUMNS: [&str; 4] = ["Namespace", "Kind", "Name", "Container"];

/// Such as `CPU request`.
pub(crate) const fn value_name(key: ResourceKey) -> &'static str {
    match key {
        ResourceKey::RequestsCpu => "CPU request",
        ResourceKey::LimitsCpu => "CPU limit",
        ResourceKey::RequestsMemory => "memory request",
        ResourceKey::LimitsMemory => "memory limit",
    }
}

const fn unit_name(key: ResourceKey) -> &'static str {
    if key.is_cpu() { "millicores" } else { "MiB" }
}

/// In millicores or bytes.
pub(crate) const fn unit(key: ResourceKey) -> u64 {
    if key.is_cpu() { 1 } else { MIB }
}

/// A plain number for less than this was probably meant in cores or GiB.
pub(crate) const fn least_plain_amount(key: ResourceKey) -> u64 {
    if key.is_cpu() { 5 } else { 12 * MIB }
}

pub(crate) fn used_amount_title(key: ResourceKey) -> String {
    format!("Used {} ({})", if key.is_cpu() { "CPU" } else { "memory" }, unit_name(key))
}

pub(crate) fn current_amount_title(key: ResourceKey) -> String {
    format!("Current {} ({})", value_name(key), unit_name(key))
}

pub(crate) fn new_amount_title(key: ResourceKey) -> String {
    format!("New {} ({})", value_name(key), unit_name(key))
}

/// A custom resource also has its API version, as in `postgresql.cnpg.io/v1/Cluster`.
pub(crate) fn kind_cell(kind: WorkloadKind) -> String {
    if kind.is_custom() { format!("{}/{}", kind.api_version(), kind.name()) } else { kind.name().to_owned() }
}

pub(crate) fn parse_kind(cell: &str) -> Option<WorkloadKind> {
    match cell.rsplit_once('/') {
        Some((api_version, kind)) => WorkloadKind::custom(api_version, kind),
        None => WorkloadKind::parse(cell).or(WorkloadKind::CronJob.is_spelled(cell).then_some(WorkloadKind::CronJob)),
    }
}
