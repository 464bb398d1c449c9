//! Usage history output: findings, and a small chart with the new value marked.

use super::page::Page;
use super::{look, text};
use crate::core::past::{Found, Line, MEAN, Risk, short};
use crate::core::resources::Key;

/// Chart height in rows of eight levels each.
const ROWS: usize = 4;
const STEPS: usize = 8;
const BLOCKS: [char; 9] = [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// With several containers, only those at risk get a chart unless output is wide.
pub fn show(past: &[Found], wide: bool, page: &mut Page) {
    for found in past {
        let sentence = |(warns, sentence): (bool, String)| {
            let mark = if warns { format!("{} ", look::WARNING) } else { String::new() };
            text::clean(&format!("{mark}{}: {sentence}", found.container)).into_owned()
        };
        let name = format!("last {}", short(found.span));
        page.fields(&name, &found.sentences().into_iter().map(sentence).collect::<Vec<_>>());
        if wide || past.len() == 1 || found.risk() != Risk::None {
            page.fields("", &charts(found));
        }
    }
    if !past.is_empty() {
        let mean = humantime::format_duration(MEAN);
        page.field("", &format!("CPU samples are {mean} averages: shorter bursts are not visible"));
    }
}

/// Memory and CPU charts, each only if that resource gets a new value.
pub fn charts(found: &Found) -> Vec<String> {
    let of = |line: &Line, name: &str, [limit, request]: [Key; 2]| {
        let (key, value) = [limit, request].into_iter().find_map(|key| Some((key, found.given(key)?)))?;
        let title = format!("peak {name} of {} per {}", text::clean(&found.container), short(line.every));
        Some(std::iter::once(title).chain(chart(line, key, value)?).collect::<Vec<_>>())
    };
    let memory = of(&found.memory_line, "memory", [Key::LimitsMemory, Key::RequestsMemory]);
    let cpu = of(&found.cpu_line, "CPU", [Key::LimitsCpu, Key::RequestsCpu]);
    memory.into_iter().chain(cpu).flatten().collect()
}

/// A bar chart with the new value as a line and usage above it in the top row. `?` marks missing data. `None` if there
/// is no data at all.
fn chart(line: &Line, key: Key, new: u64) -> Option<[String; ROWS]> {
    let most = line.highest.iter().flatten().copied().max()?;
    let part = |value: u64, of: u64, steps: usize| {
        let steps = (u128::from(value) * steps as u128).div_ceil(u128::from(of.max(1)));
        usize::try_from(steps).unwrap_or(usize::MAX)
    };
    let level = |value: u64| match value.checked_sub(new) {
        Some(above @ 1..) => (ROWS - 1) * STEPS + part(above, most - new, STEPS),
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
        let is_highest = (below + 1..=below + STEPS).contains(&level(most).max(1));
        let labels = [(row == 0, word, new), (is_highest, "at most", most)];
        let labels =
            labels.iter().filter(|(here, ..)| *here).map(|(_, name, value)| format!("{name} {}", key.show(*value)));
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
        let line = Line { highest, ..Line::default() };
        let want = ["│───█──│ new limit 128Mi, at most 200Mi", "│   █  │", "│▂▄ █ ▄│", "│██?█ █│"];
        assert_eq!(chart(&line, Key::LimitsMemory, 128 << 20).unwrap(), want);
        let quiet = Line { highest: vec![Some(50), Some(100)], ..Line::default() };
        let want = ["│──│ new request 400m", "│  │", "│  │", "│▃▆│ at most 100m"];
        assert_eq!(chart(&quiet, Key::RequestsCpu, 400).unwrap(), want);
        assert_eq!(chart(&Line { highest: vec![None; 3], ..Line::default() }, Key::LimitsCpu, 1), None);
    }
}
