//! Usage history output: findings, and a small chart with the new value marked.

use super::rollout::state_style;
use super::term::page::Page;
use super::term::text;
use crate::core::model::resources::ResourceKey;
use crate::core::usage::{CPU_RATE_WINDOW, PeakSeries, UsageHistory, UsageRisk, short_duration};

/// Chart height in rows of eight levels each.
const ROWS: usize = 4;
const STEPS: usize = 8;
const BLOCKS: [char; 9] = [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// With several containers, only those at risk get a chart unless output is wide.
pub fn show(past: &[UsageHistory], wide: bool, page: &mut Page) {
    for found in past {
        let message = |(warns, message): (bool, String)| {
            let mark = if warns { format!("{} ", state_style::WARNING) } else { String::new() };
            text::sanitize(&format!("{mark}{}: {message}", found.container)).into_owned()
        };
        let name = format!("last {}", short_duration(found.span));
        page.fields(&name, &found.findings().into_iter().map(message).collect::<Vec<_>>());
        if wide || past.len() == 1 || found.risk() != UsageRisk::None {
            page.fields("", &charts(found));
        }
    }
    if !past.is_empty() {
        let mean = humantime::format_duration(CPU_RATE_WINDOW);
        page.field("", &format!("CPU samples are {mean} averages: shorter bursts are not visible"));
    }
}

/// Memory and CPU charts, each only if that resource gets a new value.
pub fn charts(found: &UsageHistory) -> Vec<String> {
    let of = |line: &PeakSeries, name: &str, [limit, request]: [ResourceKey; 2]| {
        let (key, value) = [limit, request].into_iter().find_map(|key| Some((key, found.new_value(key)?)))?;
        let title = format!("peak {name} of {} per {}", text::sanitize(&found.container), short_duration(line.every));
        Some(std::iter::once(title).chain(chart(line, key, value)?).collect::<Vec<_>>())
    };
    let memory = of(&found.memory_line, "memory", [ResourceKey::LimitsMemory, ResourceKey::RequestsMemory]);
    let cpu = of(&found.cpu_line, "CPU", [ResourceKey::LimitsCpu, ResourceKey::RequestsCpu]);
    memory.into_iter().chain(cpu).flatten().collect()
}

/// A bar chart with the new value as a line and usage above it in the top row. `?` marks missing data. `None` if there
/// is no data at all.
fn chart(line: &PeakSeries, key: ResourceKey, new: u64) -> Option<[String; ROWS]> {
    let peak = line.highest.iter().flatten().copied().max()?;
    let part = |value: u64, of: u64, steps: usize| {
        let steps = (u128::from(value) * steps as u128).div_ceil(u128::from(of.max(1)));
        usize::try_from(steps).unwrap_or(usize::MAX)
    };
    let level = |value: u64| match value.checked_sub(new) {
        Some(above @ 1..) => (ROWS - 1) * STEPS + part(above, peak - new, STEPS),
        _ => part(value, new, (ROWS - 1) * STEPS),
    };
    let word = if key.is_limit() { "new limit" } else { "new request" };
    let row = |row: usize| {
        let below = (ROWS - 1 - row) * STEPS;
        let cell = |value: &Option<u64>| match value.map(|value| level(value).saturating_sub(below).min(STEPS)) {
            None if below == 0 => '?',
            None | Some(0) if row == 0 => '─',
            filled => BLOCKS[filled.unwrap_or(0)],
        };
        let is_highest = (below + 1..=below + STEPS).contains(&level(peak).max(1));
        let labels = [(row == 0, word, new), (is_highest, "at most", peak)];
        let labels =
            labels.iter().filter(|(here, ..)| *here).map(|(_, name, value)| format!("{name} {}", key.display(*value)));
        format!("│{}│ {}", line.highest.iter().map(cell).collect::<String>(), labels.collect::<Vec<_>>().join(", "))
            .trim_end()
            .to_owned()
    };
    Some(std::array::from_fn(row))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_are_drawn_relative_to_the_new_value() {
        let highest = vec![Some(50 << 20), Some(60 << 20), None, Some(200 << 20), Some(0), Some(60 << 20)];
        let line = PeakSeries { highest, ..PeakSeries::default() };
        let want = ["│───█──│ new limit 128Mi, at most 200Mi", "│   █  │", "│▂▄ █ ▄│", "│██?█ █│"];
        assert_eq!(chart(&line, ResourceKey::LimitsMemory, 128 << 20).unwrap(), want);
        let quiet = PeakSeries { highest: vec![Some(50), Some(100)], ..PeakSeries::default() };
        let want = ["│──│ new request 400m", "│  │", "│  │", "│▃▆│ at most 100m"];
        assert_eq!(chart(&quiet, ResourceKey::RequestsCpu, 400).unwrap(), want);
        assert_eq!(
            chart(&PeakSeries { highest: vec![None; 3], ..PeakSeries::default() }, ResourceKey::LimitsCpu, 1),
            None
        );
    }
}
