//! Memory consumers that ignore a resize: runtime heaps and memory-backed volumes. Only numbers and the names of
//! variables leave this module, because an environment may hold secrets.

mod commands;
mod detection;
mod dotnet;
mod environment;
mod heap_check;
mod memcached;
mod new_setting;
mod node_default;
mod origin;
mod postgres;
mod settings;
mod start_limit;
mod volumes;

use std::fmt;

use serde::Serialize;

pub(crate) use self::detection::{
    PodGroup, configured_heaps, detect_heaps, heaps_at_next_start, lowered_groups, pod_groups,
};
pub(crate) use self::heap_check::HeapCheck;
pub(crate) use self::heap_check::{
    certain_heap, format_safe_limit, heap_gaps, heap_side_effects, heap_warnings, safe_limit,
};
pub(crate) use self::origin::Origin;
pub(crate) use environment::{ConfigMaps, config_map_names, containers_of};
pub(crate) use postgres::{postgres_cluster_heap, postgres_cluster_of};
pub(crate) use volumes::{OversizedVolumes, memory_volume_sizes, oversized_volumes};

use crate::core::model::resources::ResourceKey;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub enum Runtime {
    #[serde(rename = "JVM")]
    Jvm,
    #[serde(rename = "Node.js")]
    Node,
    Go,
    Redis,
    Memcached,
    #[serde(rename = ".NET")]
    DotNet,
    #[serde(rename = "PostgreSQL")]
    Postgres,
}

impl fmt::Display for Runtime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Jvm => "the JVM",
            Self::Node => "Node.js",
            Self::Go => "the Go runtime",
            Self::Redis => "Redis",
            Self::Memcached => "memcached",
            Self::DotNet => ".NET",
            Self::Postgres => "PostgreSQL",
        })
    }
}

impl Runtime {
    /// What the runtime's setting limits, as named in messages.
    const fn limited_resource(self) -> &'static str {
        match self {
            Self::Jvm | Self::Node | Self::DotNet => "the heap",
            Self::Go | Self::Redis | Self::Memcached => "the memory",
            Self::Postgres => "the buffer pool",
        }
    }
}

/// A runtime's heap setting.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Heap {
    /// `None` if it is unknown which runtime, if any, the container runs.
    pub runtime: Option<Runtime>,
    /// The option or variable, such as `-Xmx`.
    pub setting: &'static str,
    /// The variable that holds the option; `None` for the command line.
    pub variable: Option<String>,
    #[serde(rename = "most")]
    pub max: MaxHeap,
    /// Options that could not be resolved may override the setting.
    #[serde(skip)]
    pub may_be_larger: bool,
    /// A JVM's `-Xms` in bytes, if it also has a fixed maximum. It does not start with a maximum below that.
    #[serde(skip)]
    pub initial: Option<u64>,
    #[serde(skip)]
    pub origin: Origin,
}

impl Heap {
    /// One whose setting is in no variable, and that nothing else may enlarge.
    fn new(runtime: Option<Runtime>, setting: &'static str, max: MaxHeap) -> Self {
        Self { runtime, setting, variable: None, max, may_be_larger: false, initial: None, origin: Origin::default() }
    }

    /// Whether this is a runtime's default, assumed because the pod sets no heap option. The image may still set one.
    fn is_default(&self) -> bool {
        [settings::JVM_DEFAULT, node_default::NODE_DEFAULT, dotnet::DOTNET_DEFAULT].contains(&self.setting)
    }

    /// Whether the setting is known to be in effect. A start script may ignore a variable such as `JAVA_OPTS`, and
    /// Redis, memcached and .NET can change their maximum while they run. Postgres may have its buffers in huge pages.
    fn is_certain(&self) -> bool {
        !matches!(self.runtime, Some(Runtime::Redis | Runtime::Memcached | Runtime::DotNet | Runtime::Postgres))
            && self.variable.as_deref().is_none_or(|name| settings::VARIABLES.contains(&name))
    }

    /// Whether the runtime computes its heap from the memory limit when it starts. Assumed for any unknown start value.
    pub(crate) const fn follows_limit(&self) -> bool {
        matches!(self.max, MaxHeap::OfLimit(_) | MaxHeap::Unknown(UnknownSource::Start))
    }

    /// Whether a new process gets another size from another limit, through a percentage or through `resourceFieldRef`.
    pub(crate) const fn changes_with_limit(&self) -> bool {
        self.follows_limit() || self.origin.is_from_limit
    }

    /// Whether the runtime is known, but its setting cannot be read.
    pub(crate) const fn is_unreadable(&self) -> bool {
        self.runtime.is_some() && self.max.bytes().is_none() && !self.follows_limit()
    }

    /// The size that the owner has set aside, and that the runtime fills over time. `GOMEMLIMIT` is not one: it only
    /// makes the garbage collector work harder near that size.
    pub(crate) fn reserved(&self) -> Option<u64> {
        self.max.bytes().filter(|_| !self.is_default() && self.runtime != Some(Runtime::Go))
    }

    /// The setting's name in messages, such as `-Xmx in JAVA_TOOL_OPTIONS`.
    pub(crate) fn setting_label(&self) -> String {
        let Self { setting, variable, .. } = self;
        variable.as_ref().map_or_else(|| (*setting).to_owned(), |variable| format!("{setting} in {variable}"))
    }

    /// Such as `the heap may grow to 2Gi (-Xmx)`. `None` if the size is unknown.
    pub(crate) fn describe(&self) -> Option<String> {
        let (resource, size) = (self.runtime?.limited_resource(), ResourceKey::LimitsMemory.display(self.max.bytes()?));
        Some(format!("{resource} may grow to {size} ({})", self.setting_label()))
    }
}

/// The maximum heap size.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum MaxHeap {
    Bytes(u64),
    /// Bytes that the runtime computed as a percentage of the memory limit at startup.
    OfLimit(u64),
    Unknown(UnknownSource),
}

impl MaxHeap {
    pub const fn bytes(self) -> Option<u64> {
        match self {
            Self::Bytes(bytes) | Self::OfLimit(bytes) => Some(bytes),
            Self::Unknown(_) => None,
        }
    }
}

/// The source of an unknown value.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum UnknownSource {
    /// A Secret, which kapr never reads.
    Secret,
    /// A `ConfigMap` that is missing or that the user may not read.
    ConfigMap,
    /// A value that was fixed when the container started: its memory limit at that time, the node's memory
    /// (`-XX:-UseContainerSupport`), or another `valueFrom` source such as a pod field.
    Start,
    /// A command, variable or options file that cannot be parsed or resolved.
    Unparsed,
}

impl UnknownSource {
    const ALL: [Self; 4] = [Self::Secret, Self::ConfigMap, Self::Start, Self::Unparsed];

    /// A control character that stands for the unknown value in a string.
    const fn marker(self) -> char {
        match self {
            Self::Secret => '\u{1}',
            Self::ConfigMap => '\u{2}',
            Self::Start => '\u{3}',
            Self::Unparsed => '\u{4}',
        }
    }

    /// Continues a sentence that starts with the setting.
    const fn explanation(self) -> &'static str {
        match self {
            Self::Secret => "comes from a Secret, which is never read",
            Self::ConfigMap => "comes from a ConfigMap that cannot be read",
            Self::Start => "depends on a value at container start that kapr cannot see",
            Self::Unparsed => "cannot be parsed or resolved",
        }
    }

    /// The source of an unknown value in `text`, if it has one.
    fn within(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|source| text.contains(source.marker()))
    }
}
