//! The edit of a heap setting that goes with a new memory limit. kapr prints it, and never makes it.

use super::{Heap, HeapCheck, Runtime};

const MIB: u64 = 1 << 20;

impl HeapCheck {
    /// The edit with which the heap keeps its share of a raised limit.
    pub(super) fn growing_edit(&self) -> Option<String> {
        let size = self.heap.max.bytes()?;
        let grown = (u128::from(size) * u128::from(self.after)).checked_div(self.before?.into())?;
        let mebibytes = u64::try_from(grown).ok()? / MIB;
        self.heap.edit(mebibytes).filter(|_| mebibytes * MIB > size)
    }

    /// The edit to the largest size for which the new limit is safe.
    pub(crate) fn fitting_edit(&self) -> Option<String> {
        self.heap.edit(self.after / 5 * 4 / MIB)
    }
}

impl Heap {
    /// Such as `-Xmx576m in JAVA_TOOL_OPTIONS`. `None` unless the pod sets a fixed size.
    fn edit(&self, mebibytes: u64) -> Option<String> {
        if mebibytes == 0 || self.is_default() || self.changes_with_limit() {
            return None;
        }
        let edit = format!("{} in {}", self.with_size(mebibytes)?, self.place());
        let starts_larger = self.initial.is_some_and(|initial| initial > mebibytes * MIB);
        // A clustered Elasticsearch node does not start if the two differ.
        let starts_at_maximum = self.initial.is_some() && self.initial == self.max.bytes();
        Some(if starts_larger || starts_at_maximum { format!("{edit}, and -Xms{mebibytes}m") } else { edit })
    }

    fn with_size(&self, mebibytes: u64) -> Option<String> {
        let setting = self.setting;
        Some(match self.runtime? {
            Runtime::Jvm if setting == "-Xms" => format!("-Xms{mebibytes}m"),
            Runtime::Jvm if setting.ends_with("HeapSize") => format!("{setting}={mebibytes}m"),
            // It overrides every other option.
            Runtime::Jvm => format!("-Xmx{mebibytes}m"),
            Runtime::Memcached if setting == "-m" => format!("-m {mebibytes}"),
            Runtime::Node | Runtime::Memcached => format!("{setting}={mebibytes}"),
            Runtime::Go => format!("{setting}={mebibytes}MiB"),
            Runtime::Redis => format!("{setting} {mebibytes}mb"),
            Runtime::Postgres => format!("{setting}={mebibytes}MB"),
            Runtime::DotNet => {
                let variable = self.origin.variable.as_ref()?;
                format!("{variable}={:#x}", mebibytes * MIB)
            }
        })
    }

    fn place(&self) -> String {
        let variable = self.origin.variable.as_ref();
        let holder = variable.filter(|name| !name.ends_with(self.setting));
        match (holder, &self.origin.config_map) {
            (Some(holder), Some(map)) => format!("{holder} of ConfigMap {map}"),
            (None, Some(map)) => format!("ConfigMap {map}"),
            (Some(holder), None) => holder.clone(),
            (None, None) if variable.is_some() => "the container's environment".to_owned(),
            (None, None) => "the container's command".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::{Value, json};

    use super::*;
    use crate::core::preflight::runtime::{ConfigMaps, configured_heaps, heap_warnings};

    fn variable(name: &str, value: &str) -> Value {
        json!({"env": [{"name": name, "value": value}]})
    }

    /// The limit is 512Mi.
    fn check(mut container: Value, new_limit: u64) -> HeapCheck {
        container["resources"] = json!({"limits": {"memory": "512Mi"}});
        let data = [("JAVA_TOOL_OPTIONS".to_owned(), "-Xmx384m".to_owned())].into();
        let maps = ConfigMaps::from([("jvm".to_owned(), Some(data))]);
        let (container, heap) = configured_heaps(&json!({"spec": {"containers": [container]}}), &maps).remove(0);
        HeapCheck {
            container,
            pods: 1,
            before: Some(512 * MIB),
            after: new_limit * MIB,
            restarts: false,
            was_killed: false,
            heap,
        }
    }

    #[rstest]
    #[case(json!({"command": ["java", "-Xmx384m"]}), "-Xmx576m in the container's command")]
    #[case(json!({"command": ["java", "-XX:MaxHeapSize=384m"]}), "-XX:MaxHeapSize=576m in the container's command")]
    #[case(variable("JAVA_TOOL_OPTIONS", "-Xmx384m"), "-Xmx576m in JAVA_TOOL_OPTIONS")]
    #[case(json!({"envFrom": [{"configMapRef": {"name": "jvm"}}]}), "-Xmx576m in JAVA_TOOL_OPTIONS of ConfigMap jvm")]
    #[case(json!({"command": ["sh", "-c", "java $OPTS"], "env": [{"name": "OPTS", "value": "-Xmx384m"}]}), "-Xmx576m in OPTS")]
    #[case(variable("NODE_OPTIONS", "--max-old-space-size=384"), "--max-old-space-size=576 in NODE_OPTIONS")]
    #[case(variable("GOMEMLIMIT", "384MiB"), "GOMEMLIMIT=576MiB in the container's environment")]
    #[case(
        variable("DOTNET_GCHeapHardLimit", "0x18000000"),
        "DOTNET_GCHeapHardLimit=0x24000000 in the container's environment"
    )]
    #[case(variable("MEMCACHED_CACHE_SIZE", "384"), "MEMCACHED_CACHE_SIZE=576 in the container's environment")]
    #[case(json!({"command": ["memcached", "-m", "384"]}), "-m 576 in the container's command")]
    #[case(json!({"args": ["--maxmemory", "384mb"]}), "--maxmemory 576mb in the container's command")]
    #[case(variable("ES_JAVA_OPTS", "-Xms384m -Xmx384m"), "-Xmx576m in ES_JAVA_OPTS, and -Xms576m")]
    #[case(variable("ES_JAVA_OPTS", "-Xms128m -Xmx384m"), "-Xmx576m in ES_JAVA_OPTS")]
    fn a_fixed_heap_keeps_its_share_of_a_raised_limit(#[case] container: Value, #[case] want: &str) {
        assert_eq!(check(container, 768).growing_edit().as_deref(), Some(want));
    }

    #[rstest]
    #[case::jvm(json!({"command": ["java", "-Xmx384m"]}), false, true)]
    #[case::killed_jvm(json!({"command": ["java", "-Xmx384m"]}), true, false)]
    #[case::postgres(json!({"args": ["-c", "shared_buffers=384MB"]}), false, false)]
    fn only_a_heap_that_has_fitted_is_said_to_leave_a_raise_unused(
        #[case] container: Value,
        #[case] was_killed: bool,
        #[case] is_unused: bool,
    ) {
        let other_pods = check(container, 768);
        let checks = [HeapCheck { was_killed, ..other_pods.clone() }, other_pods];
        assert_eq!(!heap_warnings(&checks).is_empty(), is_unused);
    }

    #[rstest]
    #[case("-Xmx384m", "-Xmx204m in JAVA_TOOL_OPTIONS")]
    #[case("-Xms128m -Xmx384m", "-Xmx204m in JAVA_TOOL_OPTIONS")]
    #[case("-Xms384m -Xmx384m", "-Xmx204m in JAVA_TOOL_OPTIONS, and -Xms204m")]
    fn the_largest_setting_that_fits_leaves_the_headroom(#[case] options: &str, #[case] want: &str) {
        let edit = check(variable("JAVA_TOOL_OPTIONS", options), 256).fitting_edit();
        assert_eq!(edit.as_deref(), Some(want));
    }

    #[rstest]
    #[case(json!({"command": ["java", "-jar", "app.jar"]}))]
    #[case(variable("JAVA_TOOL_OPTIONS", "-XX:MaxRAMPercentage=75"))]
    #[case(json!({"env": [{"name": "GOMEMLIMIT", "valueFrom": {"resourceFieldRef": {"resource": "limits.memory"}}}]}))]
    fn a_setting_that_follows_the_limit_needs_no_edit(#[case] container: Value) {
        let check = check(container, 768);
        assert!(check.heap.changes_with_limit());
        assert_eq!([check.growing_edit(), check.fitting_edit()], [None, None]);
    }
}
