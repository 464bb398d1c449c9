"""The oracle's workloads whose metrics are as rough as those of real clusters. Each has a known answer."""

import dataclasses
import itertools
import math
import random
from collections.abc import Callable, Iterator
from typing import Any

import harness
import synthetic
import tsdb
from judge import Values
from profiles import MIB

NAMESPACE = "oracle-rough"
DAY = 86400
HPA_TARGET, MIN_PODS, MAX_PODS = 0.8, 2, 6

Series = tuple[dict[str, str], list[tsdb.Chunk]]


@dataclasses.dataclass
class Answer:
    before: Values
    after: Values
    usage: dict[str, int]


@dataclasses.dataclass
class Case:
    name: str
    manifests: list[dict[str, Any]]
    # It gets the names of the running pods, and the time at which the history ends.
    series: Callable[[list[str], int], Iterator[Series]]
    violations: Callable[[Answer], Iterator[str]]


def labels(metric: str, pod: str) -> dict[str, str]:
    return {"__name__": metric, "namespace": NAMESPACE, "pod": pod, "container": "app"}


def counter(metric: str, pod: str, end: int, rate: Callable[[int], float]) -> Series:
    """A week of exact samples, one each minute. `rate` gets the time."""
    values = itertools.accumulate(rate(time) * 60 for time in range(end - 7 * DAY, end, 60))
    return labels(metric, pod), tsdb.encode_series(end * 1000, 60_000, list(values))


def working_set(pod: str, start: int, end: int, size: int) -> Series:
    return labels("container_memory_working_set_bytes", pod), tsdb.encode_series(end * 1000, 60_000, [size] * ((end - start) // 60))


def clean_pod(pod: str, end: int, cores: Callable[[int], float], size: int) -> Iterator[Series]:
    yield counter("container_cpu_usage_seconds_total", pod, end, cores)
    yield working_set(pod, end - 7 * DAY, end, size)


def refreshed_counter(pod: str, scrapes: range, cores: float, has_kubelet_time: bool) -> Series:
    """The kubelet reads the counter every 10 to 20 seconds, and a scrape gets its last reading."""
    rng = random.Random(pod)
    chunks: list[tsdb.Chunk] = []
    read = float(scrapes.start)
    refresh = read + rng.uniform(10, 20)
    for scrape in scrapes:
        while refresh <= scrape:
            read, refresh = refresh, refresh + rng.uniform(10, 20)
        stamp = round(read * 1000) if has_kubelet_time else scrape * 1000
        if not chunks or stamp > chunks[-1].first_ms:
            chunks += tsdb.encode_series(stamp, 1000, [cores * (read - scrapes.start)])
    return labels("container_cpu_usage_seconds_total", pod), chunks


def autoscaler(name: str, resource: str) -> dict[str, Any]:
    manifest = harness.cpu_autoscaler(NAMESPACE, name, MIN_PODS, HPA_TARGET)
    manifest["spec"]["maxReplicas"] = MAX_PODS
    manifest["spec"]["metrics"][0]["resource"]["name"] = resource
    return manifest


def timestamp_cases(rng: random.Random, stamps: str, interval: int) -> Iterator[Case]:
    """7. Whoever stamps the samples, a steady load is measured to within 15 %, and its total peak to within 20 %."""
    cores, has_kubelet_time = rng.uniform(0.3, 0.85), stamps == "kubelet"
    resources = {"requests": {"cpu": "1", "memory": "256Mi"}}

    def runs(_: list[str], end: int) -> Iterator[Series]:
        for start in range(end - 4 * DAY, end - 7200, 7200):
            pod = synthetic.generated_name(f"job-{stamps}-{interval}-{start // 60}", 5, random.Random(start))
            yield refreshed_counter(pod, range(start, start + 600, interval), cores, has_kubelet_time)
            yield working_set(pod, start, start + 600, 200 * MIB)

    def inflated_level(answer: Answer) -> Iterator[str]:
        if abs(answer.usage["cpuP95"] / 1000 / cores - 1) > 0.15:
            yield f"property 7: a steady {cores:.3f} has a p95 of {answer.usage['cpuP95']}m"

    def replicas(pods: list[str], end: int) -> Iterator[Series]:
        for pod in pods:
            yield refreshed_counter(pod, range(end - 2 * DAY, end, interval), cores / 2, has_kubelet_time)
            yield working_set(pod, end - 2 * DAY, end, 200 * MIB)

    def inflated_total(answer: Answer) -> Iterator[str]:
        if abs(answer.usage["cpuTotalPeak"] / 1000 / cores - 1) > 0.2:
            yield f"property 7: a steady total of {cores:.3f} has a peak of {answer.usage['cpuTotalPeak']}m"

    job, scaled = f"job-{stamps}-{interval}", f"scaled-{stamps}-{interval}"
    yield Case(job, [harness.cron_job(NAMESPACE, job, resources)], runs, inflated_level)
    yield Case(scaled, [harness.deployment(NAMESPACE, scaled, resources, 2), autoscaler(scaled, "cpu")], replicas, inflated_total)


def unscraped_case(rng: random.Random) -> Case:
    """8. While a running pod has no series, no value is lowered."""
    def series(pods: list[str], end: int) -> Iterator[Series]:
        for pod in pods[1:]:
            yield from clean_pod(pod, end, lambda _: 0.05, 200 * MIB)

    def violations(answer: Answer) -> Iterator[str]:
        lowered = [key for key, value in answer.after.items() if value < answer.before[key]]
        yield from (f"property 8: {key} is lowered although a pod has no data" for key in lowered)

    resources = {"requests": {"cpu": "500m", "memory": "1Gi"}, "limits": {"memory": "2Gi"}}
    return Case("unscraped", [harness.deployment(NAMESPACE, "unscraped", resources, rng.randint(2, 5))], series, violations)


def quiet_case(rng: random.Random) -> Case:
    """9. A quiet container's throttling is measured to within 5 points, and its limit is not lowered."""
    periods, share = rng.randint(2, 20) / 60, rng.uniform(0.3, 0.7)

    def series(pods: list[str], end: int) -> Iterator[Series]:
        yield from clean_pod(pods[0], end, lambda _: 0.012, 100 * MIB)
        yield counter("container_cpu_cfs_periods_total", pods[0], end, lambda _: periods)
        yield counter("container_cpu_cfs_throttled_periods_total", pods[0], end, lambda _: periods * share)

    def violations(answer: Answer) -> Iterator[str]:
        if abs(answer.usage["throttledPercent"] - share * 100) > 5 or answer.after["limits.cpu"] < answer.before["limits.cpu"]:
            yield f"property 9: {share:.0%} is measured as {answer.usage['throttledPercent']}%, with a limit of {answer.after['limits.cpu']}"

    resources = {"requests": {"cpu": "15m", "memory": "128Mi"}, "limits": {"cpu": "500m", "memory": "256Mi"}}
    return Case("quiet", [harness.deployment(NAMESPACE, "quiet", resources, 1)], series, violations)


def settled_pods(usage_of_pod: Callable[[int], float], request: float) -> int:
    """Where the HPA's formula leads from its maximum. `usage_of_pod` gets the number of pods."""
    pods = MAX_PODS
    for _ in range(MAX_PODS):
        ratio = usage_of_pod(pods) / (request * HPA_TARGET)
        if abs(ratio - 1) > 0.1:
            pods = min(MAX_PODS, max(MIN_PODS, math.ceil(pods * ratio)))
    return pods


def saturated_case(rng: random.Random, resource: str) -> Case:
    """10. After an increase, an HPA that was at its maximum returns to its minimum when quiet, and stays below it at the peak."""
    name, size = f"saturated-{resource}", rng.randint(550, 900) * MIB
    quiet = rng.uniform(0.4, 1.2)
    # An HPA on memory has the same pods at any load, and one thread must be able to carry a pod's share of it.
    peak = rng.uniform(1.5, 2.4) if resource == "cpu" else rng.uniform(1.2, 1.5)

    def series(pods: list[str], end: int) -> Iterator[Series]:
        for pod in pods:
            yield from clean_pod(pod, end, lambda time: (peak if time % DAY < DAY / 2 else quiet) / MAX_PODS, size)

    def violations(answer: Answer) -> Iterator[str]:
        request = answer.after[f"requests.{resource}"]
        when_quiet = settled_pods(lambda pods: quiet / pods if resource == "cpu" else size, request)
        at_peak = settled_pods(lambda pods: peak / pods if resource == "cpu" else size, request)
        if when_quiet > MIN_PODS or at_peak == MAX_PODS:
            yield f"property 10: with a request of {request:.4g}, the HPA keeps {when_quiet} to {at_peak} pods"
        if answer.after["requests.cpu"] < peak / at_peak:
            yield f"property 10: {at_peak} pods share {peak:.2f} cores, with a request of {answer.after['requests.cpu']}"

    deployment = harness.deployment(NAMESPACE, name, {"requests": {"cpu": "100m", "memory": "512Mi"}}, MAX_PODS)
    return Case(name, [deployment, autoscaler(name, resource)], series, violations)


def draw(seed: int) -> list[Case]:
    rng = random.Random(seed)
    stamped = [("kubelet", 30), ("scraper", 30), ("scraper", 20)]
    cases = [case for stamps, interval in stamped for case in timestamp_cases(rng, stamps, interval)]
    return [*cases, unscraped_case(rng), quiet_case(rng), saturated_case(rng, "cpu"), saturated_case(rng, "memory")]


def all_series(cases: list[Case], end: int) -> Iterator[Series]:
    running = harness.running_pods(NAMESPACE)
    for case in cases:
        yield from case.series(running.get(case.name, []), end)


def violations(cases: list[Case], result: dict[str, Any]) -> Iterator[str]:
    """`result` is the JSON of `recommend --lower-limits`."""
    workloads = {workload["workload"]["name"]: workload for workload in result["workloads"]}
    for case in cases:
        workload = workloads[case.name]
        if workload["skipped"]:
            yield f"{case.name} is skipped: {workload['skipped']}"
            continue

        container = workload["containers"][0]
        before = harness.values(container["current"])
        answer = Answer(before, {**before, **harness.values(container["recommended"])}, container["usage"])
        yield from (f"{case.name}: {text}" for text in case.violations(answer))
