"""The properties of a recommendation, judged by a workload's true demand. They use none of kapr's statistics."""

import array
import bisect
import collections
import math
from collections.abc import Iterable, Iterator

from demand import ASK, DAY, END, HOUR, HPA_TARGET, NOISE, WEEK, Pod, Workload

RESOURCES = "cpu", "memory"
REQUEST_MARGIN = 1.15
TOLERANCE = 1.1
PERCENTILES = 50, 80, 100
# The key, beside the final values, of the peak that kapr has measured for all pods together.
TOTAL_PEAK = "totalPeak.cpu"

Values = dict[str, float]


class Truth:
    """What the properties need to know about a workload's demand."""

    def __init__(self, workload: Workload, pods: list[Pod]) -> None:
        self.workload = workload
        self.recurring_peak, self.has_new_peak, self.supported, self.third_week = {}, {}, {}, {}
        for name in RESOURCES:
            def peak(start: int, end: int) -> float:
                return max((max(pod.during(name, start, end)) for pod in pods if pod.start < end and start < pod.end), default=0)

            days = sorted(peak(start, start + DAY) for start in range(0, ASK, DAY))
            self.recurring_peak[name] = days[-2]
            self.has_new_peak[name] = peak(ASK, ASK + HOUR) > days[-1]
            self.supported[name] = supported_usage(pods, name)
            self.third_week[name] = array.array("f", sorted(value for pod in pods for value in pod.during(name, ASK, END)))
        self.five_minute_values = {name: [five_minute_values(pods, name, start) for start in (0, WEEK)]
                                   for name in RESOURCES if workload.kind == "cycle"}
        totals: dict[int, float] = collections.defaultdict(float)
        for pod in pods if workload.kind == "hpa" else []:
            for minute, cores in enumerate(pod.usage["cpu"], pod.start):
                totals[minute] += cores
        self.cpu_totals = array.array("f", totals.values())
        self.cpu_total_peak = max((cores for minute, cores in totals.items() if minute <= ASK), default=0)

    def minutes_above(self, key: str, values: Values) -> int:
        """Pod minutes of the third week."""
        usage = self.third_week[key.split(".")[1]]
        return len(usage) - bisect.bisect_right(usage, values.get(key, math.inf))


def supported_usage(pods: list[Pod], name: str) -> float:
    """The usage that is reached in a twentieth of the last week's 5-minute windows, both by one pod and by the workload."""
    def often_reached(peaks: Iterable[float]) -> float:
        ordered = sorted(peaks)
        return ordered[len(ordered) * 19 // 20] if ordered else 0

    of_pods, busiest = [], collections.defaultdict(float)
    for pod in pods:
        starts = range(max(pod.start // 5 * 5, ASK - WEEK), min(pod.end, ASK), 5)
        peaks = {start: max(pod.during(name, start, start + 5)) for start in starts}
        of_pods.append(often_reached(peaks.values()))
        busiest.update({start: max(peak, busiest[start]) for start, peak in peaks.items()})
    return min(max(of_pods), often_reached(busiest.values()))


def five_minute_values(pods: list[Pod], name: str, start: int) -> list[float]:
    """A week's means of CPU, or its peaks of memory, in ascending order."""
    windows = (pod.during(name, first, first + 5) for pod in pods for first in range(start, start + WEEK, 5))
    return sorted(sum(window) / 5 if name == "cpu" else max(window) for window in windows if len(window) == 5)


def follows_limit(name: str, values: Values) -> bool:
    return values[f"requests.{name}"] == values.get(f"limits.{name}")


def differences(first: Values, second: Values, keys: list[str]) -> Iterator[str]:
    for key in keys:
        if key in first and max(first[key], second[key]) > TOLERANCE * min(first[key], second[key]):
            yield f"{key} is {first[key]:.4g} and {second[key]:.4g}"


def exceeded_limits(truth: Truth, values: Values) -> Iterator[str]:
    """1. No lowered limit is exceeded by a peak that recurred in the history."""
    for name, peak in truth.recurring_peak.items():
        key = f"limits.{name}"
        if key in values and values[key] < min(peak, truth.workload.resources[key]):
            yield f"{key} is {values[key]:.4g}, below a recurring peak of {peak:.4g}"


def changes_with_time(truth: Truth, now: Values, later: Values) -> Iterator[str]:
    """2. Asking up to an hour later changes no value by more than 10 %, if that hour brought no new peak."""
    return differences(now, later, [key for key in now if not truth.has_new_peak[key.split(".")[1]]])


def changes_with_pods(workload: Workload, few: Values, many: Values) -> Iterator[str]:
    """3. More pods change no value by more than 10 %, except a limit that covers a peak or a request that an HPA measures."""
    keys = ["limits.cpu", "requests.cpu"] if workload.kind != "hpa" else []
    return differences(few, many, keys + ([] if follows_limit("memory", workload.resources) else ["requests.memory"]))


def added_pods(truth: Truth, values: Values) -> Iterator[str]:
    """4. By the HPA's formula on one-minute usage, a lowered request adds no pod, in any of the three weeks."""
    def wanted(total: float, request: float) -> int:
        return max(truth.workload.replicas, math.ceil(total / request / HPA_TARGET))

    old, new = truth.workload.resources["requests.cpu"], values["requests.cpu"]
    minutes = sum(wanted(total, new) > wanted(total, old) for total in truth.cpu_totals)
    if minutes:
        yield f"requests.cpu {new:.4g} adds pods in {minutes} minutes"


def unsupported_raises(truth: Truth, values: Values, unrounded: Values) -> Iterator[str]:
    """5. No request is raised unless the last week supports it, or it must follow its limit."""
    for name, supported in truth.supported.items():
        key = f"requests.{name}"
        is_raised = values[key] > truth.workload.resources[key] and not follows_limit(name, values)
        # Usage is measured in whole millicores.
        if is_raised and unrounded[key] > supported * REQUEST_MARGIN * 1.02 + 0.002:
            yield f"{key} is raised to {unrounded[key]:.4g}, but the last week supports {supported:.4g}"


def inflated_total(truth: Truth, values: Values) -> Iterator[str]:
    """6. The total CPU peak under an HPA is not above what the pods ever used together, although releases replace them."""
    if truth.workload.kind != "hpa":
        return

    # A starting pod counts as the average of the others, from which it differs by its noise.
    allowed = truth.cpu_total_peak * (1 + NOISE["cpu"])
    if TOTAL_PEAK not in values:
        yield "the total CPU peak is not measured"
    elif values[TOTAL_PEAK] > allowed:
        yield f"the total CPU peak is {values[TOTAL_PEAK]:.4g}, but the pods used at most {truth.cpu_total_peak:.4g}"


def missed_percentile(truth: Truth, percentile: int, values: Values, default: Values) -> Iterator[str]:
    """11. Under a daily cycle, a request is within 10 % of the chosen percentile and its margin. No limit depends on it."""
    for name, weeks in truth.five_minute_values.items():
        key, limit = f"requests.{name}", f"limits.{name}"
        if values.get(limit, math.inf) < default.get(limit, math.inf):
            yield f"{limit} is {values[limit]:.4g} instead of {default[limit]:.4g}"
        if follows_limit(name, truth.workload.resources):
            continue

        earlier, last = (week[(len(week) - 1) * percentile // 100] * REQUEST_MARGIN for week in weeks)
        # The earlier week stops a cut, and raises nothing.
        wanted = min(max(last, min(earlier, truth.workload.resources[key])), values.get(limit, math.inf))
        yield from differences({key: values[key]}, {key: wanted}, [key])
