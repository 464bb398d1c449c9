//! Cost estimates from user-supplied prices.

use super::effect::RequestsChange;
use crate::core::analysis::measurement::decimal::Decimal;

/// Monthly prices. At least one is set.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Prices {
    /// Per core.
    pub cpu: Option<Decimal>,
    /// Per GiB.
    pub memory: Option<Decimal>,
    pub currency: Option<String>,
}

const MILLICORES_PER_CORE: i128 = 1000;
const GIB: i128 = 1 << 30;

impl Prices {
    /// What follows an amount: the currency with a leading space, or nothing.
    pub(crate) fn unit(&self) -> String {
        self.currency.as_ref().map_or_else(String::new, |currency| format!(" {currency}"))
    }

    /// The monthly saving, negative for an increase. `None` if no priced resource is requested.
    pub(crate) fn saved(&self, change: &RequestsChange) -> Option<Decimal> {
        let saving = |price: Option<Decimal>, delta: Option<i64>, unit: i128| {
            let cost = i128::from(price?.get_millionths()) * i128::from(delta?);
            // To the nearest millionth.
            Some(-(cost + cost.signum() * unit / 2) / unit)
        };
        let cpu = saving(self.cpu, change.cpu(), MILLICORES_PER_CORE);
        let memory = saving(self.memory, change.memory(), GIB);
        if cpu.is_none() && memory.is_none() {
            return None;
        }
        let saved = cpu.unwrap_or(0) + memory.unwrap_or(0);
        Some(Decimal::millionths(i64::try_from(saved).unwrap_or(if saved < 0 { i64::MIN } else { i64::MAX })))
    }
}
