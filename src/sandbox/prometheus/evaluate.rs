//! Evaluation of `PromQL` functions, aggregations and operators. Times are in milliseconds.

use std::collections::{BTreeMap, BTreeSet};

use regex::Regex;

use super::promql::Expression::{self, Number, Text};
use super::promql::Selector;
use super::{Labels, millis};

/// Each series' `(time, value)` points, oldest first.
pub type Matrix = BTreeMap<Labels, Vec<(i64, f64)>>;

/// Returns a selector's raw samples in `(start, end]`.
pub(super) type Storage<'a> = &'a dyn Fn(&Selector, i64, i64) -> Matrix;

/// Reduces the points in `(start, end]` to one value.
type RangeFunction<'a> = &'a dyn Fn(&[(i64, f64)], i64, i64) -> Option<f64>;

/// The selector's samples in `(start, end]`.
pub(super) fn select(matrix: &Matrix, selector: &Selector, start: i64, end: i64) -> Matrix {
    let series = matrix.iter().filter(|(labels, _)| selector.matches(labels)).filter_map(|(labels, points)| {
        let [first, last] = [start, end].map(|time| points.partition_point(|(at, _)| *at <= time));
        (first < last).then(|| (labels.clone(), points[first..last].to_vec()))
    });
    series.collect()
}

/// The points of a range expression for the evaluation times from `first` to `last`, and the length of its range.
fn range(expression: &Expression, first: i64, last: i64, storage: Storage<'_>) -> Result<(Matrix, i64), String> {
    let Expression::Select(selector) = expression else { return Err("expected type range vector".to_owned()) };
    let (length, offset) = (selector.window(), millis(selector.offset));
    let mut matrix = storage(selector, first - length - offset, last - offset);
    matrix.values_mut().flatten().for_each(|(at, _)| *at += offset);
    Ok((matrix, length))
}

/// The value of an instant expression at each of `times`.
pub(super) fn instant(expression: &Expression, times: &[i64], storage: Storage<'_>) -> Result<Matrix, String> {
    let over_time = |inner: &Expression, function: RangeFunction<'_>| {
        let (Some(first), Some(last)) = (times.first(), times.last()) else { return Ok(Matrix::new()) };
        let (matrix, length) = range(inner, *first, *last, storage)?;
        let series = matrix.into_iter().map(|(mut labels, points)| {
            labels.remove("__name__");
            let index_after = |time: i64| points.partition_point(|(at, _)| *at <= time);
            let point_at = |&end: &i64| {
                let start = end - length;
                Some((end, function(&points[index_after(start)..index_after(end)], start, end)?))
            };
            (labels, times.iter().filter_map(point_at).collect())
        });
        Ok(series.collect())
    };
    let mut matrix = match expression {
        Expression::Select(Selector { range: None, .. }) => {
            over_time(expression, &|points, _, _| Some(points.last()?.1))
        }
        Expression::Call { function, arguments } => match (function.as_str(), &arguments[..]) {
            ("increase", [inner]) => over_time(inner, &increase),
            ("rate", [inner]) => over_time(inner, &rate),
            ("resets", [inner]) => over_time(inner, &|points, _, _| {
                (!points.is_empty()).then(|| points.windows(2).map(|pair| f64::from(pair[1].1 < pair[0].1)).sum())
            }),
            ("max_over_time", [inner]) => over_time(inner, &|points, _, _| values(points).reduce(f64::max)),
            ("min_over_time", [inner]) => over_time(inner, &|points, _, _| values(points).reduce(f64::min)),
            ("last_over_time", [inner]) => over_time(inner, &|points, _, _| values(points).last()),
            ("clamp_min", [inner, Number(min)]) => Ok(map_values(instant(inner, times, storage)?, |v| v.max(*min))),
            ("label_replace", [inner, Text(target), Text(replacement), Text(source), Text(pattern)]) => {
                label_replace(instant(inner, times, storage)?, [target, replacement, source, pattern])
            }
            _ => Err(format!("the sandbox does not support this call of {function}")),
        },
        Expression::Aggregate { operator, by, arguments } => match (operator.as_str(), &arguments[..]) {
            ("max", [inner]) => Ok(aggregate(instant(inner, times, storage)?, by, f64::max)),
            ("min", [inner]) => Ok(aggregate(instant(inner, times, storage)?, by, f64::min)),
            ("sum", [inner]) => Ok(aggregate(instant(inner, times, storage)?, by, |a, b| a + b)),
            ("count", [inner]) => Ok(count(instant(inner, times, storage)?, by)),
            _ => Err(format!("the sandbox does not support this use of {operator}")),
        },
        Expression::Binary { operator: operator @ ("or" | "and" | "unless"), on, left, right } => {
            Ok(set_operation(operator, on.as_deref(), instant(left, times, storage)?, instant(right, times, storage)?))
        }
        Expression::Binary { operator, left, right, .. } => {
            binary(operator, instant(left, times, storage)?, right, times, storage)
        }
        _ => Err("expected type instant vector".to_owned()),
    }?;
    matrix.retain(|_, points| !points.is_empty());
    Ok(matrix)
}

fn values(points: &[(i64, f64)]) -> impl Iterator<Item = f64> {
    points.iter().map(|(_, value)| *value)
}

fn map_values(mut matrix: Matrix, function: impl Fn(f64) -> f64) -> Matrix {
    matrix.values_mut().flatten().for_each(|(_, value)| *value = function(*value));
    matrix
}

/// A counter's increase across resets. As in Prometheus, it extrapolates to each end of the range if a point is within
/// 1.1 scrape intervals of that end, and otherwise by half an interval.
#[expect(clippy::cast_precision_loss, reason = "ranges in milliseconds are far below 2^53")]
fn increase(points: &[(i64, f64)], start: i64, end: i64) -> Option<f64> {
    let [(first_at, first), .., (last_at, last)] = points else { return None };
    let lost_in_resets = points.windows(2).filter(|pair| pair[1].1 < pair[0].1).map(|pair| pair[0].1).sum::<f64>();
    let sampled = (last_at - first_at) as f64;
    let interval = sampled / (points.len() - 1) as f64;
    let margin = |gap: i64| if (gap as f64) < interval * 1.1 { gap as f64 } else { interval / 2.0 };
    let extrapolated = sampled + margin(first_at - start) + margin(end - last_at);
    Some((last - first + lost_in_resets) * extrapolated / sampled)
}

#[expect(clippy::cast_precision_loss, reason = "ranges in milliseconds are far below 2^53")]
fn rate(points: &[(i64, f64)], start: i64, end: i64) -> Option<f64> {
    Some(increase(points, start, end)? / ((end - start) as f64 / 1e3))
}

fn label_replace(matrix: Matrix, [target, replacement, source, pattern]: [&String; 4]) -> Result<Matrix, String> {
    let regex = Regex::new(&format!("^(?s:{pattern})$")).map_err(|error| error.to_string())?;
    let relabel = |(mut labels, points): (Labels, _)| {
        if let Some(value) = labels.get(source).filter(|value| regex.is_match(value)) {
            labels.insert(target.clone(), regex.replace(value, replacement).into_owned());
        }
        (labels, points)
    };
    Ok(matrix.into_iter().map(relabel).collect())
}

fn group_key(labels: &Labels, by: &[String]) -> Labels {
    labels.iter().filter(|(name, _)| by.contains(name)).map(|(name, value)| (name.clone(), value.clone())).collect()
}

pub(super) fn aggregate(matrix: Matrix, by: &[String], combine: fn(f64, f64) -> f64) -> Matrix {
    let mut groups = BTreeMap::<Labels, BTreeMap<i64, f64>>::new();
    for (labels, points) in matrix {
        let totals = groups.entry(group_key(&labels, by)).or_default();
        for (at, value) in points {
            totals.entry(at).and_modify(|total| *total = combine(*total, value)).or_insert(value);
        }
    }
    groups.into_iter().map(|(labels, points)| (labels, points.into_iter().collect())).collect()
}

fn count(mut matrix: Matrix, by: &[String]) -> Matrix {
    matrix.values_mut().flatten().for_each(|(_, value)| *value = 1.0);
    aggregate(matrix, by, |a, b| a + b)
}

/// Applies `or`, `and` or `unless` at each time. Series are matched on the labels in `on`, or else on all.
fn set_operation(operator: &str, on: Option<&[String]>, left: Matrix, right: Matrix) -> Matrix {
    let key = |labels: &Labels| on.map_or_else(|| labels.clone(), |on| group_key(labels, on));
    let filtered = |mut matrix: Matrix, other: &Matrix, keeps_matches: bool| {
        let mut times = BTreeMap::<Labels, BTreeSet<i64>>::new();
        for (labels, points) in other.iter().filter(|_| !matrix.is_empty()) {
            times.entry(key(labels)).or_default().extend(points.iter().map(|(at, _)| *at));
        }
        for (labels, points) in &mut matrix {
            let times = times.get(&key(labels));
            points.retain(|(at, _)| times.is_some_and(|times| times.contains(at)) == keeps_matches);
        }
        matrix
    };
    if operator != "or" {
        return filtered(left, &right, operator == "and");
    }
    let mut union = filtered(right, &left, false);
    for (labels, points) in left {
        let merged = union.entry(labels).or_default();
        merged.extend(points);
        merged.sort_by_key(|(at, _)| *at);
    }
    union
}

/// Applies an arithmetic or comparison operator. Series are matched on all their labels.
fn binary(
    operator: &str,
    mut left: Matrix,
    right: &Expression,
    times: &[i64],
    storage: Storage<'_>,
) -> Result<Matrix, String> {
    let apply = |a: f64, b: f64| match operator {
        "*" => Some(a * b),
        "/" => Some(a / b),
        ">" => (a > b).then_some(a),
        ">=" => (a >= b).then_some(a),
        _ => Some(a - b),
    };
    if let Number(number) = right {
        for points in left.values_mut() {
            *points = points.iter().filter_map(|(at, value)| Some((*at, apply(*value, *number)?))).collect();
        }
        return Ok(left);
    }
    let mut right = instant(right, times, storage)?;
    for (labels, points) in &mut left {
        let operands = right.remove(labels).into_iter().flatten().collect::<BTreeMap<_, _>>();
        *points = points.iter().filter_map(|(at, value)| Some((*at, apply(*value, *operands.get(at)?)?))).collect();
    }
    Ok(left)
}
