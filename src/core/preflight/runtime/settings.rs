//! Heap settings, in each runtime's order of precedence.
//!
//! JVM: `JAVA_TOOL_OPTIONS`, `JDK_JAVA_OPTIONS`, the command line, then `_JAVA_OPTIONS`. The last one wins, and a size
//! overrides a percentage. Node.js: the command line overrides `NODE_OPTIONS`, and a percentage overrides a size.
//!
//! An image's start script passes variables of its own, such as `JAVA_OPTS`, on the command line. The script is not
//! visible, so each variable with a heap option is tried in that place, and the largest heap counts.

use super::commands::{Command, Variables, program, split};
use super::node_default::default_heap;
use super::{Heap, MaxHeap, Runtime, UnknownSource, dotnet, postgres};

/// The variables that the JVM reads before and after its command line.
const BEFORE_COMMAND: [&str; 2] = ["JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS"];
const AFTER_COMMAND: &str = "_JAVA_OPTIONS";
const NODE_OPTIONS: &str = "NODE_OPTIONS";
const GOMEMLIMIT: &str = "GOMEMLIMIT";

/// The variables that the runtimes read.
pub(super) const VARIABLES: [&str; 5] = [BEFORE_COMMAND[0], BEFORE_COMMAND[1], AFTER_COMMAND, NODE_OPTIONS, GOMEMLIMIT];

/// The name of the setting if a JVM has no heap option.
pub(super) const JVM_DEFAULT: &str = "the default, 25% of the limit at startup";

/// 100%, in thousandths of a percent.
const HUNDRED_PERCENT: u64 = 100_000;

/// The JVM's defaults, in thousandths of a percent.
const DEFAULT_MAX_RAM_PERCENTAGE: u64 = 25_000;
const DEFAULT_MIN_RAM_PERCENTAGE: u64 = 50_000;

/// A runtime's executable and its command-line syntax.
struct Launcher {
    programs: &'static [&'static str],
    /// Options whose value is the next word.
    options_with_value: &'static [&'static str],
    /// The prefixes of the options that size the heap.
    heap_options: &'static [&'static str],
    /// An unreadable variable counts as holding options if its name has one of these, and `OPT`.
    variable_hints: &'static [&'static str],
}

const JAVA: Launcher = Launcher {
    programs: &["java"],
    options_with_value: &[
        "-cp",
        "-classpath",
        "--class-path",
        "-p",
        "--module-path",
        "--upgrade-module-path",
        "--patch-module",
        "--limit-modules",
        "--add-modules",
        "--add-opens",
        "--add-exports",
        "--add-reads",
        "--enable-native-access",
        "--source",
    ],
    heap_options: &["-Xmx", "-Xms", "-XX:MaxHeapSize=", "-XX:InitialHeapSize=", "-XX:MaxRAM"],
    variable_hints: &["JAVA", "JVM", "HEAP", "CATALINA"],
};
const NODE_JS: Launcher = Launcher {
    programs: &["node", "nodejs"],
    options_with_value: &["-r", "--require", "--import", "--loader", "--experimental-loader", "-C", "--conditions"],
    heap_options: &["--max-old-space-size", "--max_old_space_size"],
    variable_hints: &[],
};

impl Launcher {
    /// The runtime's arguments. `None` if the command does not start the runtime, or only prints its version.
    fn arguments<'a>(&self, command: &'a Command) -> Option<&'a [String]> {
        let start = command.words.iter().position(|word| self.programs.contains(&program(word)))?;
        let arguments = &command.words[start + 1..];
        arguments.first().is_none_or(|first| !["-version", "--version", "-v"].contains(&&**first)).then_some(arguments)
    }

    /// The runtime's options on the command line.
    fn options(&self, command: &Command) -> Vec<RuntimeOption<'static>> {
        let Some(arguments) = self.arguments(command) else {
            // An entrypoint script may pass any option on to the runtime.
            let options = command.words.iter().filter(|word| word.starts_with('-'));
            return options.map(|word| (word.clone(), None)).collect();
        };
        let (mut options, mut words) = (Vec::<RuntimeOption<'_>>::new(), arguments.iter());
        while let Some(word) = words.next() {
            let follows_jar_flag = options.last().is_some_and(|(last, _)| last == "-jar");
            let is_unresolved = word.chars().all(|c| UnknownSource::within(&c.to_string()).is_some());
            // The main class, JAR or script ends the runtime's options. An unresolved word may expand to more of them.
            if !word.starts_with(['-', '@']) && (follows_jar_flag || !is_unresolved) {
                break;
            }
            options.push((word.clone(), None));
            if self.options_with_value.contains(&&**word) {
                words.next();
            }
        }
        options
    }

    /// The options of each variable that a start script may pass to the runtime.
    fn script_variables<'a>(&self, values: &'a Variables) -> Vec<Vec<RuntimeOption<'a>>> {
        let others = values.iter().filter(|(name, _)| !VARIABLES.contains(&name.as_str()));
        let variables = others.filter_map(|(name, text)| {
            let is_hinted = name.contains("OPT") && self.variable_hints.iter().any(|hint| name.contains(hint));
            let is_relevant = |word: &&str| {
                let is_unreadable = word.chars().all(|c| UnknownSource::within(&c.to_string()).is_some());
                self.heap_options.iter().any(|prefix| word.starts_with(prefix)) || (is_hinted && is_unreadable)
            };
            let options = loose_words(text).filter(is_relevant).map(|word| (word.to_owned(), Some(name.as_str())));
            Some(options.collect::<Vec<_>>()).filter(|options| !options.is_empty())
        });
        variables.collect()
    }

    /// The largest heap. If a start script must pass it on, an explicit size that needs no script is listed too.
    fn heaps(&self, commands: &[Command], limit: Option<u64>, heap: HeapParser) -> Vec<Heap> {
        let Some(largest) = self.largest(commands, limit, heap, true) else { return Vec::new() };
        let direct = self.largest(commands, limit, heap, false);
        let direct = direct.filter(|direct| !largest.is_certain() && direct.reserved().is_some());
        direct.into_iter().chain([largest]).collect()
    }

    /// The largest heap of any command, since it is not known which branch of a script runs.
    fn largest(&self, commands: &[Command], limit: Option<u64>, heap: HeapParser, has_script: bool) -> Option<Heap> {
        let has_runtime_command = commands.iter().any(|command| self.arguments(command).is_some());
        let (empty, mut heaps) = (Variables::new(), Vec::new());
        for command in commands {
            // If another command starts the runtime, this command's environment does not reach it.
            let is_other_program = has_runtime_command && self.arguments(command).is_none();
            let values = if is_other_program { &empty } else { &command.environment };
            heaps.extend(heap(command, values, Vec::new(), limit));
            let passed = if has_runtime_command || !has_script { Vec::new() } else { self.script_variables(values) };
            heaps.extend(passed.into_iter().filter_map(|options| heap(command, values, options, limit)));
        }
        let may_be_larger = heaps.iter().any(|heap| heap.may_be_larger || heap.max.bytes().is_none());
        // An explicit setting outranks a default.
        let largest =
            heaps.into_iter().max_by_key(|heap| (heap.max.bytes().filter(|_| !heap.is_default()), heap.max.bytes()))?;
        Some(Heap { may_be_larger, ..largest })
    }
}

/// The heap of each runtime in the container. `limit` is the memory limit that the container started with.
pub(super) fn heaps(commands: &[Command], limit: Option<u64>) -> Vec<Heap> {
    let runs = |launcher: &Launcher| commands.iter().any(|command| launcher.arguments(command).is_some());
    let (runs_java, runs_node) = (runs(&JAVA), runs(&NODE_JS));
    // Containers often share one environment, so if the command starts a known runtime, ignore the others' settings.
    let jvm = JAVA.heaps(commands, limit, jvm).into_iter().filter(|_| runs_java || !runs_node);
    let node = NODE_JS.heaps(commands, limit, node).into_iter().filter(|_| runs_node || !runs_java);
    if runs_java || runs_node {
        return jvm.chain(node).collect();
    }

    let go = commands.iter().rev().find_map(|command| go(&command.environment));
    let redis = commands.iter().flat_map(redis).max_by_key(|heap| heap.max.bytes());
    let postgres = commands.iter().filter_map(postgres::heap).max_by_key(|heap| heap.max.bytes());
    let memcached = commands.iter().find_map(super::memcached::heap);
    jvm.chain(node)
        .chain(go)
        .chain(redis)
        .chain(memcached)
        .chain(postgres)
        .chain(dotnet::heap(commands, limit))
        .collect()
}

/// An option, and the variable that holds it (`None` on the command line).
type RuntimeOption<'a> = (String, Option<&'a str>);

/// Computes a heap from a command, its variables, the options that a start script adds, and the limit at startup.
type HeapParser = fn(&Command, &Variables, Vec<RuntimeOption<'_>>, Option<u64>) -> Option<Heap>;

/// The words of a text with unknown syntax.
pub(super) fn loose_words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| c.is_whitespace() || "\"',;".contains(c)).filter(|word| !word.is_empty())
}

fn options_in(values: &Variables, variable: &'static str) -> Vec<RuntimeOption<'static>> {
    let options = values.get(variable).map_or_default(|text| split(text));
    options.into_iter().map(|option| (option, Some(variable))).collect()
}

#[derive(Clone, Copy)]
struct Setting<'a> {
    name: &'static str,
    variable: Option<&'a str>,
    /// Bytes, or thousandths of a percent.
    value: Result<u64, UnknownSource>,
}

impl<'a> Setting<'a> {
    fn parse(name: &'static str, variable: Option<&'a str>, text: &str, parse: fn(&str) -> Option<u64>) -> Self {
        let value = UnknownSource::within(text).map_or_else(|| parse(text).ok_or(UnknownSource::Unparsed), Err);
        Self { name, variable, value }
    }

    /// A word that may stand for any options: an unresolved variable or an options file.
    fn unresolved((option, variable): &RuntimeOption<'a>) -> Option<Self> {
        let is_file = ["@", "-XX:Flags=", "-XX:VMOptionsFile="].iter().any(|prefix| option.starts_with(prefix));
        let source = UnknownSource::within(option).filter(|_| !option.starts_with('-'));
        let source = source.or(is_file.then_some(UnknownSource::Unparsed))?;
        let known = VARIABLES.into_iter().find(|known| Some(*known) == *variable);
        let variable = variable.filter(|_| known.is_none());
        Some(Self { name: known.unwrap_or("an option"), variable, value: Err(source) })
    }

    fn heap(self, runtime: Runtime, max: fn(u64) -> MaxHeap) -> Heap {
        let max = self.value.map_or_else(MaxHeap::Unknown, max);
        let variable = self.variable.map(str::to_owned);
        Heap { variable, ..Heap::new(Some(runtime), self.name, max) }
    }
}

/// Makes `heap` a lower bound or unknown if an unresolved option could override it.
fn apply_unresolved(runtime: Runtime, heap: Option<Heap>, unresolved: Option<Setting<'_>>) -> Option<Heap> {
    let Some(unresolved) = unresolved else { return heap };
    match heap.filter(|heap| !heap.is_default() && unresolved.value == Err(UnknownSource::Unparsed)) {
        // Usually an optional `$JAVA_OPTS`. Keep the explicit setting, so that a limit below it is still refused.
        Some(heap) => Some(Heap { may_be_larger: true, ..heap }),
        None => Some(unresolved.heap(runtime, MaxHeap::Bytes)),
    }
}

fn jvm(command: &Command, values: &Variables, passed: Vec<RuntimeOption<'_>>, limit: Option<u64>) -> Option<Heap> {
    let before = BEFORE_COMMAND.into_iter().flat_map(|variable| options_in(values, variable));
    let options =
        [before.collect(), passed, JAVA.options(command), options_in(values, AFTER_COMMAND)].into_iter().flatten();
    let (mut size, mut initial, mut percentage, mut unresolved) = (None, None, None, None);
    let (mut min_percentage, mut max_ram, mut visible_limit) = (DEFAULT_MIN_RAM_PERCENTAGE, None, limit);
    for option in options {
        let (word, variable) = (option.0.as_str(), option.1);
        let setting = |names: &[&'static str], parse| {
            let (name, text) = names.iter().find_map(|name| Some((name, word.strip_prefix(name)?)))?;
            Some(Setting::parse(name.trim_end_matches('='), variable, text, parse))
        };
        if let Some(max_size) = setting(&["-Xmx", "-XX:MaxHeapSize="], jvm_size) {
            (size, unresolved) = (Some(max_size), None);
        }
        initial = setting(&["-Xms", "-XX:InitialHeapSize="], jvm_size).or(initial);
        max_ram = setting(&["-XX:MaxRAM="], jvm_size).or(max_ram);
        let fraction = setting(&["-XX:MaxRAMFraction="], |text| HUNDRED_PERCENT.checked_div(text.parse().ok()?));
        percentage = setting(&["-XX:MaxRAMPercentage="], thousandths).or(fraction).or(percentage);
        let minimum = setting(&["-XX:MinRAMPercentage="], thousandths);
        min_percentage = minimum.and_then(|minimum| minimum.value.ok()).unwrap_or(min_percentage);
        // Without container support, the JVM sizes its heap from the node's memory, which is unknown here.
        visible_limit = match word {
            "-XX:-UseContainerSupport" => None,
            "-XX:+UseContainerSupport" => limit,
            _ => visible_limit,
        };
        unresolved = Setting::unresolved(&option).or(unresolved);
    }
    let is_jvm = JAVA.arguments(command).is_some() || initial.is_some() || max_ram.is_some();
    let default =
        is_jvm.then_some(Setting { name: JVM_DEFAULT, variable: None, value: Ok(DEFAULT_MAX_RAM_PERCENTAGE) });
    let from_percentage = percentage.or(default).map(|setting| {
        // `-XX:MaxRAM` replaces the container's limit, even if it is larger.
        let memory = max_ram.map_or(visible_limit.ok_or(UnknownSource::Start), |max_ram| max_ram.value);
        let value = setting.value.and_then(|percentage| Ok(jvm_max_heap(memory?, percentage, min_percentage)));
        let exceeds_max = |initial: &Setting<'_>| initial.value.is_ok_and(|initial| initial > value.unwrap_or(0));
        match (initial.filter(exceeds_max), max_ram) {
            // The maximum heap is never below the initial heap.
            (Some(initial), _) => Heap { may_be_larger: value.is_err(), ..initial.heap(Runtime::Jvm, MaxHeap::Bytes) },
            (None, Some(max_ram)) => {
                Setting { value, ..percentage.unwrap_or(max_ram) }.heap(Runtime::Jvm, MaxHeap::Bytes)
            }
            (None, None) => Setting { value, ..setting }.heap(Runtime::Jvm, MaxHeap::OfLimit),
        }
    });
    // Without an explicit maximum, an unknown initial heap may raise the computed one.
    let unresolved = unresolved.or(initial.filter(|initial| size.is_none() && initial.value.is_err()));
    let initial = initial.and_then(|initial| initial.value.ok());
    let from_size = size.map(|size| Heap { initial, ..size.heap(Runtime::Jvm, MaxHeap::Bytes) });
    apply_unresolved(Runtime::Jvm, from_size.or(from_percentage), unresolved)
}

/// The smallest maximum heap that a 64-bit `HotSpot` chooses, given enough memory.
const MIN_HEAP: u64 = 130_862_280;

/// The maximum heap as in `HotSpot`'s `set_heap_size`: with little memory, `min_percentage` replaces `percentage`.
fn jvm_max_heap(memory: u64, percentage: u64, min_percentage: u64) -> u64 {
    let small = percent_of(memory, min_percentage);
    if small < MIN_HEAP { small } else { percent_of(memory, percentage).max(MIN_HEAP) }
}

/// `percentage` is in thousandths of a percent.
fn percent_of(memory: u64, percentage: u64) -> u64 {
    u64::try_from(u128::from(memory) * u128::from(percentage) / u128::from(HUNDRED_PERCENT)).unwrap_or(u64::MAX)
}

fn node(command: &Command, values: &Variables, passed: Vec<RuntimeOption<'_>>, limit: Option<u64>) -> Option<Heap> {
    const SIZE: &str = "--max-old-space-size";
    const PERCENTAGE: &str = "--max-old-space-size-percentage";
    let mebibytes = |text: &str| text.parse::<u64>().ok()?.checked_mul(1 << 20).filter(|size| *size > 0);
    let (mut size, mut percentage, mut unresolved) = (None, None, None);
    for option in [options_in(values, NODE_OPTIONS), passed, NODE_JS.options(command)].into_iter().flatten() {
        let (name, text) = option.0.split_once('=').unwrap_or((&option.0, ""));
        match &*name.replace('_', "-") {
            SIZE => (size, unresolved) = (Some(Setting::parse(SIZE, option.1, text, mebibytes)), None),
            PERCENTAGE => percentage = Some(Setting::parse(PERCENTAGE, option.1, text, thousandths)),
            _ => unresolved = Setting::unresolved(&option).or(unresolved),
        }
    }
    let of_limit = percentage.map(|setting| {
        let value = setting.value.and_then(|percentage| Ok(percent_of(limit.ok_or(UnknownSource::Start)?, percentage)));
        Setting { value, ..setting }.heap(Runtime::Node, MaxHeap::OfLimit)
    });
    let explicit = of_limit.or(size.map(|size| size.heap(Runtime::Node, MaxHeap::Bytes)));
    apply_unresolved(Runtime::Node, explicit.or_else(|| default_heap(command, limit)), unresolved)
}

fn go(values: &Variables) -> Option<Heap> {
    let text = values.get(GOMEMLIMIT).filter(|text| !["", "off"].contains(&text.as_str()))?;
    Some(Setting::parse(GOMEMLIMIT, None, text, go_size).heap(Runtime::Go, MaxHeap::Bytes))
}

/// The last `--maxmemory` of the command line, and of each variable. Zero means no maximum.
fn redis(command: &Command) -> Vec<Heap> {
    const OPTION: &str = "--maxmemory";
    let line = command.words.join(" ");
    let variables = command.environment.iter().map(|(name, text)| (text, Some(name.as_str())));
    let settings = variables.chain([(&line, None)]).filter_map(|(text, variable)| {
        let words = loose_words(text).flat_map(|word| word.split('=')).collect::<Vec<_>>();
        let size = words.windows(2).rfind(|pair| pair[0] == OPTION)?[1];
        Some(Setting::parse(OPTION, variable, size, redis_size)).filter(|setting| setting.value != Ok(0))
    });
    settings.map(|setting| setting.heap(Runtime::Redis, MaxHeap::Bytes)).collect()
}

/// `2gb`, `500M`, `1073741824`. Units with a `b` are binary, and those without are decimal.
fn redis_size(text: &str) -> Option<u64> {
    const UNITS: [(&str, u64); 7] = [
        ("kb", 1 << 10),
        ("mb", 1 << 20),
        ("gb", 1 << 30),
        ("k", 1000),
        ("m", 1_000_000),
        ("g", 1_000_000_000),
        ("b", 1),
    ];
    let text = text.to_ascii_lowercase();
    let unit = UNITS.iter().find_map(|(unit, factor)| Some((text.strip_suffix(unit)?, *factor)));
    let (digits, factor) = unit.unwrap_or((&text, 1));
    digits.parse::<u64>().ok()?.checked_mul(factor)
}

/// `512m`, `1G`, `1073741824`.
fn jvm_size(text: &str) -> Option<u64> {
    const UNITS: [(char, u32); 4] = [('k', 10), ('m', 20), ('g', 30), ('t', 40)];
    let unit = UNITS.iter().find(|(unit, _)| text.to_ascii_lowercase().ends_with(*unit));
    let digits = if unit.is_some() { &text[..text.len() - 1] } else { text };
    digits.parse::<u64>().ok()?.checked_mul(1 << unit.map_or(0, |(_, bits)| *bits)).filter(|size| *size > 0)
}

/// `1GiB`, `512MiB`, `1073741824`.
fn go_size(text: &str) -> Option<u64> {
    const UNITS: [(&str, u32); 5] = [("KiB", 10), ("MiB", 20), ("GiB", 30), ("TiB", 40), ("B", 0)];
    let unit = UNITS.iter().find_map(|(unit, bits)| Some((text.strip_suffix(unit)?, *bits)));
    let (digits, bits) = unit.unwrap_or((text, 0));
    digits.parse::<u64>().ok()?.checked_mul(1 << bits)
}

/// `75`, `75.5`: a percentage in thousandths.
fn thousandths(text: &str) -> Option<u64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let fraction = format!("{fraction:0<3}").get(..3)?.parse::<u64>().ok()?;
    let percentage = whole.parse::<u64>().ok()?.checked_mul(1000)?.saturating_add(fraction);
    (percentage <= HUNDRED_PERCENT).then_some(percentage)
}

#[cfg(test)]
mod tests;
