//! The percentiles of usage that requests are sized for.

use serde::Serialize;

use crate::core::model::resources::ResourceKey;

pub(crate) const DEFAULT_PERCENTILE: u8 = 95;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct Percentiles {
    pub cpu: u8,
    pub memory: u8,
}

impl Default for Percentiles {
    fn default() -> Self {
        Self { cpu: DEFAULT_PERCENTILE, memory: DEFAULT_PERCENTILE }
    }
}

impl Percentiles {
    pub(crate) const fn of(self, key: ResourceKey) -> u8 {
        if key.is_cpu() { self.cpu } else { self.memory }
    }

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "for `skip_serializing_if`")]
    pub(crate) fn are_default(&self) -> bool {
        *self == Self::default()
    }
}

pub(crate) fn parse_percentile(text: &str) -> Result<u8, &'static str> {
    let number = text.strip_prefix(['p', 'P']).or_else(|| text.strip_suffix('%')).unwrap_or(text);
    let percentile = number.parse().ok().filter(|percentile| (50..=100).contains(percentile));
    percentile.ok_or("expected a whole percentile from 50 to 100, such as 90")
}
