//! Usage history output: findings, and a small chart with the new value marked.

use super::rollout::state_style;
use super::term::page::Page;
use super::term::text;
use crate::core::analysis::usage::{CPU_RATE_WINDOW, PeakSeries, UsageHistory, UsageRisk, short_duration};
use crate::core::model::resources::ResourceKey;
use crate::core::model::team_settings::percentiles::DEFAULT_PERCENTILE;

/// The chart height. Row 0 is the top row.
const ROWS: usize = 4;
/// Bar heights are measured in levels: eighths of a row, one for each block character.
const LEVELS_PER_ROW: usize = 8;
const BLOCKS: [char; 9] = [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// Adds each container's findings and charts. With several containers, only those at risk get charts, unless `wide`.
pub(crate) fn show(histories: &[UsageHistory], wide: bool, page: &mut Page) {
    for history in histories {
        let message = |(is_warning, message): (bool, String)| {
            let mark = if is_warning { format!("{} ", state_style::WARNING) } else { String::new() };
            text::sanitize(&format!("{mark}{}: {message}", history.container)).into_owned()
        };
        let name = format!("last {}", short_duration(history.span));
        page.fields(&name, &history.findings().into_iter().map(message).collect::<Vec<_>>());
        if wide || histories.len() == 1 || history.risk() != UsageRisk::None {
            page.fields("", &charts(history));
        }
    }
    if !histories.is_empty() {
        let window = humantime::format_duration(CPU_RATE_WINDOW);
        page.field("", &format!("CPU samples are {window} averages: shorter bursts are not visible"));
    }
}

/// Memory and CPU charts, each only if that resource gets a new value. A chart marks the new limit or, without
/// one, the new request.
pub(crate) fn charts(history: &UsageHistory) -> Vec<String> {
    let titled_chart = |series: &PeakSeries, name: &str, [limit, request]: [ResourceKey; 2]| {
        let (key, value) = [limit, request].into_iter().find_map(|key| Some((key, history.new_value(key)?)))?;
        let percentile = history.percentiles.of(key);
        let basis = if percentile == DEFAULT_PERCENTILE {
            String::new()
        } else {
            format!("; the request is for p{percentile}")
        };
        let title = format!(
            "peak {name} of {} per {}{basis}",
            text::sanitize(&history.container),
            short_duration(series.every)
        );
        Some(std::iter::once(title).chain(chart(series, key, value)?).collect::<Vec<_>>())
    };
    let memory = titled_chart(&history.memory_line, "memory", [ResourceKey::LimitsMemory, ResourceKey::RequestsMemory]);
    let cpu = titled_chart(&history.cpu_line, "CPU", [ResourceKey::LimitsCpu, ResourceKey::RequestsCpu]);
    memory.into_iter().chain(cpu).flatten().collect()
}

/// A bar chart of usage with two scales: the lower rows span from zero to the `new` value, and the top row, which is
/// drawn as a line, from there to the peak. `?` marks missing data. `None` if there is no data at all.
fn chart(series: &PeakSeries, key: ResourceKey, new: u64) -> Option<[String; ROWS]> {
    let peak = series.highest.iter().flatten().copied().max()?;
    let scale = |value: u64, max: u64, max_levels: usize| {
        let levels = (u128::from(value) * max_levels as u128).div_ceil(u128::from(max.max(1)));
        usize::try_from(levels).unwrap_or(usize::MAX)
    };
    let bar_height = |value: u64| match value.checked_sub(new) {
        Some(above @ 1..) => (ROWS - 1) * LEVELS_PER_ROW + scale(above, peak - new, LEVELS_PER_ROW),
        _ => scale(value, new, (ROWS - 1) * LEVELS_PER_ROW),
    };
    let new_label = if key.is_limit() { "new limit" } else { "new request" };
    let render_row = |row: usize| {
        let levels_below = (ROWS - 1 - row) * LEVELS_PER_ROW;
        let levels_in_row = |value: u64| bar_height(value).saturating_sub(levels_below).min(LEVELS_PER_ROW);
        let cell = |value: &Option<u64>| match value.map(levels_in_row) {
            None if levels_below == 0 => '?',
            None | Some(0) if row == 0 => '─',
            filled => BLOCKS[filled.unwrap_or(0)],
        };
        let is_peak_row = (levels_below + 1..=levels_below + LEVELS_PER_ROW).contains(&bar_height(peak).max(1));
        let labels = [(row == 0, new_label, new), (is_peak_row, "at most", peak)];
        let labels = labels
            .iter()
            .filter(|(is_shown, ..)| *is_shown)
            .map(|(_, name, value)| format!("{name} {}", key.display(*value)));
        format!("│{}│ {}", series.highest.iter().map(cell).collect::<String>(), labels.collect::<Vec<_>>().join(", "))
            .trim_end()
            .to_owned()
    };
    Some(std::array::from_fn(render_row))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_are_drawn_relative_to_the_new_value() {
        let highest = vec![Some(50 << 20), Some(60 << 20), None, Some(200 << 20), Some(0), Some(60 << 20)];
        let series = PeakSeries { highest, ..PeakSeries::default() };
        let want = ["│───█──│ new limit 128Mi, at most 200Mi", "│   █  │", "│▂▄ █ ▄│", "│██?█ █│"];
        assert_eq!(chart(&series, ResourceKey::LimitsMemory, 128 << 20).unwrap(), want);
        let quiet = PeakSeries { highest: vec![Some(50), Some(100)], ..PeakSeries::default() };
        let want = ["│──│ new request 400m", "│  │", "│  │", "│▃▆│ at most 100m"];
        assert_eq!(chart(&quiet, ResourceKey::RequestsCpu, 400).unwrap(), want);
        assert_eq!(
            chart(&PeakSeries { highest: vec![None; 3], ..PeakSeries::default() }, ResourceKey::LimitsCpu, 1),
            None
        );
    }
}
