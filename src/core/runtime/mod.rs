//! Runtimes that have a memory limit of their own: what they were told when their process started, and what a new memory limit
//! of the container means for it. Only figures leave this folder: an environment may hold what nobody else is to see.

mod commands;
mod environment;
mod judge;
mod look;
mod settings;
mod start_limit;
mod volumes;

use std::fmt;

use serde::Serialize;

pub use environment::{ConfigMaps, config_maps};
pub use judge::{Found, Verdict, notes, objections};
pub use look::{Kind, kinds, look};
pub use volumes::{OversizedVolumes, oversized_volumes};

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub enum Runtime {
    #[serde(rename = "JVM")]
    Jvm,
    #[serde(rename = "Node.js")]
    Node,
    Go,
}

impl fmt::Display for Runtime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Jvm => "the JVM",
            Self::Node => "Node.js",
            Self::Go => "the Go runtime",
        })
    }
}

impl Runtime {
    /// What its setting is a limit of.
    const fn grows(self) -> &'static str {
        match self {
            Self::Jvm | Self::Node => "the heap",
            Self::Go => "the memory",
        }
    }
}

/// What a runtime was told.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Heap {
    /// `None`: some runtime, if there is one.
    pub runtime: Option<Runtime>,
    /// The option that says so, or the variable: `-Xmx`.
    pub setting: &'static str,
    /// The variable that the option stands in; `None`: the command line.
    pub variable: Option<&'static str>,
    pub most: Most,
    /// Options that could not be resolved may override the setting.
    #[serde(skip)]
    pub may_be_larger: bool,
}

impl Heap {
    /// The pod sets no heap option, although the image may.
    fn is_default(&self) -> bool {
        self.setting == settings::JVM_DEFAULT
    }
}

/// How far the heap may grow.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Most {
    Bytes(u64),
    /// A share of the memory limit at the container's start, in bytes.
    OfLimit(u64),
    Unknown(Hidden),
}

impl Most {
    const fn bytes(self) -> Option<u64> {
        match self {
            Self::Bytes(bytes) | Self::OfLimit(bytes) => Some(bytes),
            Self::Unknown(_) => None,
        }
    }
}

/// Where a value comes from that is not known.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Hidden {
    /// Never read.
    Secret,
    /// There is no right to read it, or it is gone.
    ConfigMap,
    /// A field of the pod, or the memory limit that the container was started with.
    Start,
    /// A command, variable or options file that cannot be parsed or resolved.
    Unparsed,
}

impl Hidden {
    const ALL: [Self; 4] = [Self::Secret, Self::ConfigMap, Self::Start, Self::Unparsed];

    /// Stands in a text for what is not known. No environment has these characters.
    const fn mark(self) -> char {
        match self {
            Self::Secret => '\u{1}',
            Self::ConfigMap => '\u{2}',
            Self::Start => '\u{3}',
            Self::Unparsed => '\u{4}',
        }
    }

    /// What is not known in a text.
    fn within(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|hidden| text.contains(hidden.mark()))
    }
}
