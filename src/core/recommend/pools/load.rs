//! The three amounts that fill a node.

use serde::Serialize;

use crate::core::model::resources::Amounts;
use crate::core::recommend::Capacity;
use crate::core::rollout::fleet::RequestsDelta;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Dimension {
    Cpu,
    Memory,
    Pods,
}

impl Dimension {
    pub(crate) const ALL: [Self; 3] = [Self::Cpu, Self::Memory, Self::Pods];
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub(crate) struct Load {
    pub millicores: u64,
    pub bytes: u64,
    pub pods: u64,
}

impl Load {
    pub(crate) fn of(amounts: Amounts, pods: u64) -> Self {
        let Capacity { millicores, bytes } = amounts.into();
        Self { millicores, bytes, pods }
    }

    pub(crate) const fn get(self, dimension: Dimension) -> u64 {
        match dimension {
            Dimension::Cpu => self.millicores,
            Dimension::Memory => self.bytes,
            Dimension::Pods => self.pods,
        }
    }

    pub(super) const fn plus(self, other: Self) -> Self {
        Self {
            millicores: self.millicores.saturating_add(other.millicores),
            bytes: self.bytes.saturating_add(other.bytes),
            pods: self.pods.saturating_add(other.pods),
        }
    }

    pub(super) const fn changed_by(self, delta: RequestsDelta) -> Self {
        Self {
            millicores: self.millicores.saturating_add_signed(delta.millicores),
            bytes: self.bytes.saturating_add_signed(delta.bytes),
            pods: self.pods,
        }
    }
}

impl std::iter::Sum for Load {
    fn sum<I: Iterator<Item = Self>>(loads: I) -> Self {
        loads.fold(Self::default(), Self::plus)
    }
}
