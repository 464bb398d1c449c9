//! Common ways to write heap settings, and their precedence.

use rstest::rstest;
use serde_json::{Value, json};

use super::super::commands::commands;
use super::super::environment::{ConfigMaps, Environment, config_map_names};
use super::*;
use crate::core::model::resources::quantity::Bytes;

const GIB: u64 = 1 << 30;

/// The heap settings of a container that started with a limit of 1Gi, each as `SETTING: MAX_HEAP`.
fn detected(container: &Value) -> String {
    let entry = |key: &str, value: &str| (key.to_owned(), value.to_owned());
    let maps = ConfigMaps::from([
        ("jvm".to_owned(), Some([entry("JAVA_TOOL_OPTIONS", "-Xmx256m"), entry("heap", "300m")].into())),
        ("forbidden".to_owned(), None),
    ]);
    let environment = Environment::of(container, &maps, Some(GIB));
    let commands = commands(container, &environment.values);
    let heaps = heaps(&commands, Some(GIB)).into_iter().map(|heap| {
        let max_heap = match heap.max {
            MaxHeap::Bytes(max_heap) => Bytes::new(max_heap).to_string(),
            MaxHeap::OfLimit(max_heap) => format!("{} of the limit", Bytes::new(max_heap)),
            MaxHeap::Unknown(source) => format!("unknown ({source:?})"),
        };
        let qualifier = if heap.may_be_larger && heap.max.bytes().is_some() { " or more" } else { "" };
        let setting = if heap.is_default() { "default" } else { heap.setting };
        format!("{setting}{}: {max_heap}{qualifier}", heap.variable.map_or_default(|name| format!(" in {name}")))
    });
    heaps.collect::<Vec<_>>().join(", ")
}

fn detected_in(variables: &[(&str, &str)], command: &[&str]) -> String {
    let env = variables.iter().map(|(name, value)| json!({"name": name, "value": value})).collect::<Vec<_>>();
    detected(&json!({"name": "app", "env": env, "command": command}))
}

#[rstest]
#[case::megabytes("-Xmx512m", "512Mi")]
#[case::gigabytes("-Xmx1G", "1Gi")]
#[case::kilobytes("-Xmx524288k", "512Mi")]
#[case::bytes("-Xmx536870912", "512Mi")]
#[case::the_last_one("-Xmx1g -Xms64m -Xmx512m", "512Mi")]
#[case::quoted("-Dname='a b' \"-Xmx512m\"", "512Mi")]
fn jvm_size_units(#[case] options: &str, #[case] want: &str) {
    assert_eq!(detected_in(&[("JAVA_TOOL_OPTIONS", options)], &[]), format!("-Xmx in JAVA_TOOL_OPTIONS: {want}"));
}

#[rstest]
#[case::percentage("-XX:MaxRAMPercentage=75.0", "-XX:MaxRAMPercentage: 768Mi of the limit")]
#[case::fractional_percentage("-XX:MaxRAMPercentage=12.5", "-XX:MaxRAMPercentage: 128Mi of the limit")]
#[case::a_size_overrides_a_percentage("-Xmx512m -XX:MaxRAMPercentage=75", "-Xmx: 512Mi")]
#[case::max_ram_below_the_limit("-XX:MaxRAM=512m -XX:MaxRAMPercentage=50", "-XX:MaxRAMPercentage: 256Mi")]
#[case::min_ram_percentage_applies_to_little_memory(
    "-XX:MaxRAM=128m -XX:MaxRAMPercentage=90",
    "-XX:MaxRAMPercentage: 64Mi"
)]
#[case::max_heap_size("-XX:MaxHeapSize=1g", "-XX:MaxHeapSize: 1Gi")]
#[case::default_heap("-server", "default: 256Mi of the limit")]
#[case::initial_heap_below_the_default("-Xms64m", "default: 256Mi of the limit")]
#[case::initial_heap_above_the_default("-Xms2g", "-Xms: 2Gi")]
#[case::max_ram_above_the_limit("-XX:MaxRAM=8g -XX:MaxRAMPercentage=25", "-XX:MaxRAMPercentage: 2Gi")]
#[case::max_ram_alone("-XX:MaxRAM=8g", "-XX:MaxRAM: 2Gi")]
#[case::fraction("-XX:MaxRAMFraction=2", "-XX:MaxRAMFraction: 512Mi of the limit")]
#[case::container_support_enabled_again(
    "-XX:-UseContainerSupport -XX:+UseContainerSupport",
    "default: 256Mi of the limit"
)]
#[case::the_default_depends_on_the_nodes_memory("-XX:-UseContainerSupport", "default: unknown (Start)")]
#[case::after_jar("-jar -Xmx2g", "-Xmx: 2Gi")]
#[case::after_an_argfile("@options -Xmx2g", "-Xmx: 2Gi")]
#[case::before_an_argfile("-Xmx2g @options", "-Xmx: 2Gi or more")]
#[case::only_an_argfile("@options", "an option: unknown (Unparsed)")]
#[case::not_a_size("-Xmxlots", "-Xmx: unknown (Unparsed)")]
fn jvm_heap_options(#[case] options: &str, #[case] want: &str) {
    let command = [&["java"], &*options.split(' ').collect::<Vec<_>>(), &["-jar", "app.jar"]].concat();
    assert_eq!(detected_in(&[], &command), want);
}

#[rstest]
#[case::command_over_both(&["JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS"], "-Xmx: 64Mi")]
#[case::underscore_java_options_is_last(&["_JAVA_OPTIONS", "JDK_JAVA_OPTIONS"], "-Xmx in _JAVA_OPTIONS: 512Mi")]
fn which_variable_wins(#[case] variables: &[&str], #[case] want: &str) {
    let variables = variables.iter().map(|name| (*name, "-Xmx512m")).collect::<Vec<_>>();
    assert_eq!(detected_in(&variables, &["java", "-cp", "lib/*", "-Xmx64m", "Main", "-Xmx1g"]), want);
    let both_variables = [("JDK_JAVA_OPTIONS", "-Xmx1g"), ("JAVA_TOOL_OPTIONS", "-Xmx2g")];
    assert_eq!(detected_in(&both_variables, &["java", "Main"]), "-Xmx in JDK_JAVA_OPTIONS: 1Gi");
}

#[rstest]
#[case::node(&["node", "-r", "dotenv/config", "--max-old-space-size=512", "app.js"], "--max-old-space-size: 512Mi")]
#[case::underscores(&["/usr/bin/node", "--max_old_space_size=512", "app.js"], "--max-old-space-size: 512Mi")]
#[case::an_option_of_the_script(&["node", "app.js", "--max-old-space-size=512"], "--max-old-space-size in NODE_OPTIONS: 1Gi")]
#[case::a_percentage_overrides_a_size(&["node", "--max-old-space-size-percentage=50", "app.js"], "--max-old-space-size-percentage: 512Mi of the limit")]
fn the_node_command_line_overrides_node_options(#[case] command: &[&str], #[case] want: &str) {
    assert_eq!(detected_in(&[("NODE_OPTIONS", "--enable-source-maps --max-old-space-size=1024")], command), want);
}

#[rstest]
#[case("400MiB", "GOMEMLIMIT: 400Mi")]
#[case("1GiB", "GOMEMLIMIT: 1Gi")]
#[case("1073741824", "GOMEMLIMIT: 1Gi")]
#[case("1024B", "GOMEMLIMIT: 1Ki")]
#[case("off", "")]
#[case("1Gi", "GOMEMLIMIT: unknown (Unparsed)")]
fn gomemlimit_values(#[case] value: &str, #[case] want: &str) {
    assert_eq!(detected_in(&[("GOMEMLIMIT", value)], &["/app"]), want);
    assert_eq!(detected_in(&[], &["env", &format!("GOMEMLIMIT={value}"), "/app"]), want);
}

#[rstest]
#[case::variables("exec java $JAVA_OPTS -jar app.jar", "-Xmx: 512Mi")]
#[case::braces_and_a_default("java -Xmx${HEAP:-256m} -jar app.jar", "-Xmx: 256Mi")]
#[case::exported_in_the_script("cd /srv && export HEAP=128m; java -Xmx$HEAP -jar app.jar", "-Xmx: 128Mi")]
#[case::for_one_command(
    "NODE_OPTIONS='--max-old-space-size=64 --inspect' npm start",
    "--max-old-space-size in NODE_OPTIONS: 64Mi"
)]
#[case::variable_from_the_image("java $IMAGE_OPTS -Xmx64m -jar app.jar", "-Xmx: 64Mi")]
#[case::unclosed_quote("java \"-Xmx64m", "an option: unknown (Unparsed)")]
#[case::unparsable_without_a_runtime("echo 'hello", "")]
#[case::line_continuation("exec java \\\n  -Xmx2g \\\n  -jar app.jar\n", "-Xmx: 2Gi")]
#[case::apostrophe_in_a_comment("# don't fork\nexec java -Xmx2g -jar app.jar", "-Xmx: 2Gi")]
#[case::commented_out("java -Xmx256m -jar app.jar # old; java -Xmx2g\n# java -Xmx2g", "-Xmx: 256Mi")]
#[case::quoted_separator("java -Dpath='a;b' -Xmx2g -jar app.jar", "-Xmx: 2Gi")]
#[case::unset_size("java -Xmx${HEAP}m -jar app.jar", "-Xmx: unknown (Unparsed)")]
#[case::unset_options("java -Xmx64m $EXTRA -jar app.jar", "-Xmx: 64Mi or more")]
#[case::unset_jar("java -Xmx64m -jar $JAR", "-Xmx: 64Mi")]
#[case::substitution("java -Xmx$(cat /heap | tr -d x) -jar app.jar", "-Xmx: unknown (Unparsed)")]
#[case::arithmetic("java -Xmx$((1 + 2))g -jar app.jar", "-Xmx: unknown (Unparsed)")]
#[case::backticks("java `cat opts` -jar app.jar", "an option: unknown (Unparsed)")]
#[case::largest_branch("if [ -e big ]; then java -Xmx2g A; else java -Xmx64m A; fi", "-Xmx: 2Gi")]
#[case::conditional_assignment("H=2g; if [ -e small ]; then H=64m; fi; java -Xmx$H A", "-Xmx: unknown (Unparsed)")]
#[case::version_and_echo("java -version; echo java -Xmx4g; java -Xmx64m A", "-Xmx: 64Mi")]
#[case::nested_shell("su app -c 'java -Xmx2g A'", "-Xmx: 2Gi")]
#[case::eval("eval \"java $JAVA_OPTS A\"", "-Xmx: 512Mi")]
fn shell_scripts(#[case] script: &str, #[case] want: &str) {
    for flags in ["-ec", "-ce"] {
        let variables = [("JAVA_OPTS", "-Xss1m -Xmx512m")];
        let variables = if script.contains("java") { &variables[..] } else { &[] };
        assert_eq!(detected_in(variables, &["/bin/sh", flags, script]), want);
    }
}

proptest::proptest! {
    #[test]
    fn no_script_panics(script in "(java|eval|sh -c|-Xmx|X=|\\$X|[ é1$(){}`'\"#;|\n\\\\:-]){0,24}") {
        let heaps = detected_in(&[("X", "sh -c $X$X")], &["sh", "-c", &script]);
        // `X` expands to itself twice, so this also checks that the expansion ends and the result stays short.
        proptest::prop_assert!(heaps.len() < 200, "{heaps}");
    }
}

#[rstest]
#[case::java("java", "-Xmx in JAVA_TOOL_OPTIONS: 1Gi")]
#[case::node("node", "--max-old-space-size in NODE_OPTIONS: 512Mi")]
#[case::unknown_program(
    "/start",
    "-Xmx in JAVA_TOOL_OPTIONS: 1Gi, --max-old-space-size in NODE_OPTIONS: 512Mi, GOMEMLIMIT: 1Gi"
)]
fn the_program_selects_among_the_settings_of_several_runtimes(#[case] program: &str, #[case] want: &str) {
    let shared =
        [("JAVA_TOOL_OPTIONS", "-Xmx1g"), ("NODE_OPTIONS", "--max-old-space-size=512"), ("GOMEMLIMIT", "1GiB")];
    assert_eq!(detected_in(&shared, &[program, "main"]), want);
}

#[rstest]
#[case::a_reference(json!({"env": [{"name": "MB", "value": "512"}], "args": ["-Xmx$(MB)m"]}), "-Xmx: 512Mi")]
#[case::a_forward_reference(
    json!({"env": [{"name": "_JAVA_OPTIONS", "value": "-Xmx$(MB)m"}, {"name": "MB", "value": "512"}]}),
    "-Xmx in _JAVA_OPTIONS: unknown (Unparsed)"
)]
#[case::escaped(json!({"env": [{"name": "MB", "value": "512"}], "args": ["-Xmx$$(MB)m"]}), "-Xmx: unknown (Unparsed)")]
#[case::a_config_map(json!({"envFrom": [{"configMapRef": {"name": "jvm"}}]}), "-Xmx in JAVA_TOOL_OPTIONS: 256Mi")]
#[case::env_overrides_env_from(
    json!({"envFrom": [{"configMapRef": {"name": "jvm"}}], "env": [{"name": "JAVA_TOOL_OPTIONS", "value": "-Xmx1g"}]}),
    "-Xmx in JAVA_TOOL_OPTIONS: 1Gi"
)]
#[case::a_config_map_key(
    json!({"env": [{"name": "HEAP", "valueFrom": {"configMapKeyRef": {"name": "jvm", "key": "heap"}}}], "args": ["-Xmx$(HEAP)"]}),
    "-Xmx: 300Mi"
)]
#[case::an_unreadable_config_map(
    json!({"env": [{"name": "NODE_OPTIONS", "valueFrom": {"configMapKeyRef": {"name": "forbidden", "key": "o"}}}]}),
    "NODE_OPTIONS: unknown (ConfigMap)"
)]
#[case::a_missing_optional_key(
    json!({"env": [{"name": "NODE_OPTIONS", "valueFrom": {"configMapKeyRef": {"name": "jvm", "key": "o", "optional": true}}}]}), ""
)]
#[case::a_secret(
    json!({"env": [{"name": "GOMEMLIMIT", "valueFrom": {"secretKeyRef": {"name": "s", "key": "k"}}}]}),
    "GOMEMLIMIT: unknown (Secret)"
)]
#[case::a_secret_among_options(
    json!({"env": [
        {"name": "PASSWORD", "valueFrom": {"secretKeyRef": {"name": "s", "key": "k"}}},
        {"name": "JAVA_TOOL_OPTIONS", "value": "-Dpassword=$(PASSWORD) -Xmx512m"},
    ]}),
    "-Xmx in JAVA_TOOL_OPTIONS: 512Mi"
)]
#[case::a_secret_that_the_command_line_overrules(
    json!({
        "env": [{"name": "JAVA_TOOL_OPTIONS", "valueFrom": {"secretKeyRef": {"name": "s", "key": "k"}}}],
        "command": ["java", "-Xmx512m", "-jar", "app.jar"],
    }),
    "-Xmx: 512Mi"
)]
#[case::a_secret_for_the_start_script(
    json!({"env": [
        {"name": "JAVA_OPTS", "valueFrom": {"secretKeyRef": {"name": "s", "key": "k"}}},
        {"name": "PASSWORD", "valueFrom": {"secretKeyRef": {"name": "s", "key": "k"}}},
    ]}),
    "an option in JAVA_OPTS: unknown (Secret)"
)]
#[case::the_limit_itself(
    json!({"env": [{"name": "GOMEMLIMIT", "valueFrom": {"resourceFieldRef": {"resource": "limits.memory"}}}]}), "GOMEMLIMIT: 1Gi"
)]
#[case::the_limit_in_megabytes(
    json!({
        "env": [{"name": "MB", "valueFrom": {"resourceFieldRef": {"resource": "limits.memory", "divisor": "1Mi"}}}],
        "args": ["--max-old-space-size=$(MB)"],
    }),
    "--max-old-space-size: 1Gi"
)]
fn where_a_setting_comes_from(#[case] container: Value, #[case] want: &str) {
    assert_eq!(detected(&container), want);
}

#[test]
fn the_config_map_of_every_variable_is_read() {
    let key =
        |name: &str, map: &str| json!({"name": name, "valueFrom": {"configMapKeyRef": {"name": map, "key": "k"}}});
    let container = json!({
        "env": [key("GOMEMLIMIT", "go"), key("HEAP", "heap"), key("COLOUR", "colours")],
        "envFrom": [{"configMapRef": {"name": "whole"}}, {"secretRef": {"name": "secret"}}],
        "args": ["-Xmx$(HEAP)"],
    });
    assert_eq!(config_map_names(&container), ["colours", "go", "heap", "whole"].map(str::to_owned).into());
}

#[rstest]
#[case::tomcat(&[("CATALINA_OPTS", "-server -Xmx2g")], &[], "-Xmx in CATALINA_OPTS: 2Gi")]
#[case::any_name(&[("FLAGS", "it's -Xmx2g")], &["/start.sh"], "-Xmx in FLAGS: 2Gi")]
#[case::the_largest(&[("CLI_JAVA_OPTS", "-Xmx64m"), ("ES_JAVA_OPTS", "-Xms1g -Xmx2g")], &[], "-Xmx in ES_JAVA_OPTS: 2Gi")]
#[case::a_percentage(&[("JAVA_OPTS", "-XX:MaxRAMPercentage=50")], &[], "-XX:MaxRAMPercentage in JAVA_OPTS: 512Mi of the limit")]
#[case::overridden(&[("JAVA_OPTS", "-Xmx2g"), ("_JAVA_OPTIONS", "-Xmx1g")], &[], "-Xmx in _JAVA_OPTIONS: 1Gi")]
#[case::java_does_not_read_it(&[("JAVA_OPTS", "-Xmx2g")], &["java", "-Xmx64m", "Main"], "-Xmx: 64Mi")]
#[case::node(&[("NODE_ARGS", "--max-old-space-size=512")], &[], "--max-old-space-size in NODE_ARGS: 512Mi")]
#[case::no_heap_option(&[("JAVA_OPTS", "-Dfile.encoding=UTF-8")], &[], "")]
#[case::redis(&[], &["redis-server", "--maxmemory", "2gb", "--maxmemory-policy", "allkeys-lru"], "--maxmemory: 2Gi")]
#[case::postgres(&[], &["postgres", "-c", "shared_buffers=1.5GB"], "shared_buffers: 1536Mi")]
#[case::postgres_with_a_space(&[], &["-c", "shared_buffers=1024 MB"], "shared_buffers: 1Gi")]
#[case::postgres_in_blocks(&[], &["-cshared_buffers=1GB", "--shared-buffers=16384"], "shared_buffers: 128Mi")]
#[case::redis_in_one_word(&[], &["--maxmemory 1GB", "--maxmemory=512mb"], "--maxmemory: 512Mi")]
#[case::redis_in_a_variable(&[("REDIS_ARGS", "--maxmemory 1gb")], &[], "--maxmemory in REDIS_ARGS: 1Gi")]
#[case::memcached(&[], &["memcached", "-m 1024", "-c", "4096"], "-m: 1Gi")]
#[case::memcached_with_a_long_option(&[], &["/usr/bin/memcached", "--memory-limit=512"], "-m: 512Mi")]
#[case::another_program(&[], &["python", "-m", "1024"], "")]
#[case::redis_without_a_maximum(&[], &["redis-server", "--maxmemory", "0"], "")]
fn options_that_an_image_passes_on(#[case] variables: &[(&str, &str)], #[case] command: &[&str], #[case] want: &str) {
    assert_eq!(detected_in(variables, command), want);
}

#[rstest]
#[case::node(&["node", "server.js"], "default: 512Mi of the limit")]
#[case::behind_an_init(&["tini", "--", "/usr/bin/node", "server.js"], "default: 512Mi of the limit")]
#[case::npm(&["npm", "start"], "default: 512Mi of the limit")]
#[case::an_option_wins(&["sh", "-c", "node a.js; node --max-old-space-size=64 b.js"], "--max-old-space-size: 64Mi")]
#[case::version(&["node", "--version"], "")]
#[case::a_subcommand(&["csi-driver", "node", "--endpoint=x"], "")]
#[case::a_value(&["agent", "--mode", "node", "run"], "")]
#[case::hadoop(&["yarn", "nodemanager"], "")]
fn node_has_a_default_heap(#[case] command: &[&str], #[case] want: &str) {
    assert_eq!(detected_in(&[], command), want);
}

#[rstest]
#[case::hexadecimal("DOTNET_GCHeapHardLimit=0xC800000", "GCHeapHardLimit: 200Mi")]
#[case::without_0x("COMPlus_GCHeapHardLimit=10000000", "GCHeapHardLimit: 256Mi")]
#[case::newer_prefix("DOTNET_GCHeapHardLimit=c800000 COMPlus_GCHeapHardLimit=10000000", "GCHeapHardLimit: 200Mi")]
#[case::percentage("DOTNET_GCHeapHardLimitPercent=32", "GCHeapHardLimitPercent: 512Mi of the limit")]
#[case::over_100_percent("DOTNET_GCHeapHardLimitPercent=80", "default: 768Mi of the limit")]
#[case::size_first("DOTNET_GCHeapHardLimitPercent=32 COMPlus_GCHeapHardLimit=C800000", "GCHeapHardLimit: 200Mi")]
#[case::each_heap(
    "DOTNET_GCHeapHardLimit=1 DOTNET_GCHeapHardLimitSOH=C800000 DOTNET_GCHeapHardLimitLOH=C800000",
    "GCHeapHardLimitSOH + LOH + POH: 400Mi"
)]
#[case::percentage_of_each_heap(
    "DOTNET_GCHeapHardLimitSOHPercent=1E DOTNET_GCHeapHardLimitLOHPercent=A DOTNET_GCHeapHardLimitPOHPercent=A",
    "GCHeapHardLimitSOHPercent + LOHPercent + POHPercent: 512Mi of the limit"
)]
#[case::zero("DOTNET_GCHeapHardLimit=0", "")]
#[case::unit("DOTNET_GCHeapHardLimit=2Gi", "GCHeapHardLimit: unknown (Unparsed)")]
fn dotnet_variables(#[case] assignments: &str, #[case] want: &str) {
    let variables = assignments.split(' ').map(|one| one.split_once('=').unwrap()).collect::<Vec<_>>();
    assert_eq!(detected_in(&variables, &[]), want);
}

#[rstest]
#[case::application("/usr/bin/dotnet Shop.dll", "default: 768Mi of the limit")]
#[case::exported("export DOTNET_GCHeapHardLimit=C800000; exec dotnet Shop.dll", "GCHeapHardLimit: 200Mi")]
#[case::no_application("dotnet --info", "")]
#[case::other_runtime("DOTNET_GCHeapHardLimit=C800000 java -Xmx1g Main", "-Xmx: 1Gi")]
fn dotnet_commands(#[case] script: &str, #[case] want: &str) {
    assert_eq!(detected_in(&[], &["sh", "-c", script]), want);
}
