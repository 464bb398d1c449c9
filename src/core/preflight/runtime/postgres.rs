//! `shared_buffers` of Postgres. It touches them only as it reads data, so its usage can be far lower for weeks.

use serde_json::Value;

use super::commands::Command;
use super::settings::loose_words;
use super::{Heap, MaxHeap, Runtime, UnknownSource};
use crate::core::model::workload::WorkloadRef;
use crate::core::model::workload::operator_owner::OperatorOwner;

const SETTING: &str = "shared_buffers";

const UNITS: [(&str, u64); 5] = [("kB", 1 << 10), ("MB", 1 << 20), ("GB", 1 << 30), ("TB", 1 << 40), ("B", 1)];

/// The unit of a bare number.
const BLOCK_BYTES: u64 = 8192;

/// The container of an instance of `CloudNativePG`.
const CLUSTER_CONTAINER: &str = "postgres";

/// The last of `-c shared_buffers=1GB`, `-cshared_buffers=1GB` and `--shared-buffers=1GB`.
pub(super) fn heap(command: &Command) -> Option<Heap> {
    let line = command.words.join(" ");
    let words = loose_words(&line).flat_map(|word| word.split('=')).filter(|word| !word.is_empty()).collect::<Vec<_>>();
    let position = words.iter().rposition(|word| {
        word.trim_start_matches("-c").trim_start_matches('-').replace('-', "_").eq_ignore_ascii_case(SETTING)
    })?;

    let number = words.get(position + 1)?;
    let unit = words.get(position + 2).filter(|word| UNITS.iter().any(|(unit, _)| unit == *word));
    Some(buffers(&format!("{number}{}", unit.unwrap_or(&""))))
}

/// The Cluster of `CloudNativePG` that owns a pod.
pub(crate) fn postgres_cluster_of(pod: &Value) -> Option<WorkloadRef> {
    let owner = OperatorOwner::of(&pod["metadata"])?.reference(pod["metadata"]["namespace"].as_str()?)?;
    (owner.kind.group() == "postgresql.cnpg.io" && owner.kind.name() == "Cluster").then_some(owner)
}

/// The buffers of such a Cluster, with their container. Its operator rejects a memory request below them.
pub(crate) fn postgres_cluster_heap(cluster: &Value) -> Option<(String, Heap)> {
    let text = cluster["spec"]["postgresql"]["parameters"][SETTING].as_str()?;
    Some((CLUSTER_CONTAINER.to_owned(), buffers(text)))
}

fn buffers(text: &str) -> Heap {
    let unknown = MaxHeap::Unknown(UnknownSource::within(text).unwrap_or(UnknownSource::Unparsed));
    let max = size(text).map_or(unknown, MaxHeap::Bytes);
    Heap::new(Some(Runtime::Postgres), SETTING, max)
}

/// `1GB`, `512 MB`, `1.5GB`, `16384`. All units are binary.
fn size(text: &str) -> Option<u64> {
    let unit = UNITS.iter().find_map(|(unit, factor)| Some((text.strip_suffix(unit)?, *factor)));
    let (number, factor) = unit.unwrap_or((text, BLOCK_BYTES));

    let (whole, fraction) = number.trim().split_once('.').unwrap_or((number.trim(), ""));
    let scale = 10_u64.checked_pow(fraction.len().try_into().ok()?)?;
    Some(format!("{whole}{fraction}").parse::<u64>().ok()?.checked_mul(factor)? / scale)
}
