//! The kinds of symptom that a lowered value can cause.

use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::core::base::quote::quote;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Symptom {
    CpuPressure,
    MemoryPressure,
    Throttling,
    OomKills,
    Evictions,
    MorePods,
    Restarts,
    /// There is no PSI, and usage reaches the request in most hours.
    UsageAtRequest,
}

impl Symptom {
    const ALL: [Self; 8] = [
        Self::CpuPressure,
        Self::MemoryPressure,
        Self::Throttling,
        Self::OomKills,
        Self::Evictions,
        Self::MorePods,
        Self::Restarts,
        Self::UsageAtRequest,
    ];

    /// Its name on the command line.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::CpuPressure => "cpu-pressure",
            Self::MemoryPressure => "memory-pressure",
            Self::Throttling => "throttling",
            Self::OomKills => "oom-kills",
            Self::Evictions => "evictions",
            Self::MorePods => "more-pods",
            Self::Restarts => "restarts",
            Self::UsageAtRequest => "usage",
        }
    }

    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::CpuPressure => "CPU pressure",
            Self::MemoryPressure => "memory pressure",
            Self::Throttling => "throttling",
            Self::OomKills => "OOM kills",
            Self::Evictions => "evictions for node memory",
            Self::MorePods => "more pods",
            Self::Restarts => "restarts",
            Self::UsageAtRequest => "usage at the request",
        }
    }
}

impl FromStr for Symptom {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let known = Self::ALL.into_iter().find(|symptom| symptom.name() == name);
        known.ok_or_else(|| {
            format!("unknown symptom {}: expected {}", quote(name), Self::ALL.map(Self::name).join(", "))
        })
    }
}
