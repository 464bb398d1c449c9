"""The usage of a synthetic Deployment's pods, release by release."""

import dataclasses
import itertools
import math
import random

import tsdb

SCRAPE_SECONDS = 30
SAMPLES_PER_HOUR = 3600 // SCRAPE_SECONDS
HISTORY_HOURS = 14 * 24
# Samples continue into the future, for a benchmark whose clock runs.
FUTURE_HOURS = 3
HOURS = HISTORY_HOURS + FUTURE_HOURS + 1
# The scrapes that stay within the history while the clock runs.
ALWAYS_READ = range((FUTURE_HOURS + 2) * SAMPLES_PER_HOUR, (HISTORY_HOURS - 1) * SAMPLES_PER_HOUR)
RELEASES = 1, 4, 14
REPLICAS = 2
MIB = 1 << 20
PAGE_CACHE = 16 * MIB
CPU_USAGE = "container_cpu_usage_seconds_total"
WORKING_SET = "container_memory_working_set_bytes"


@dataclasses.dataclass
class Release:
    # The chunks of each pod, by metric of cAdvisor.
    pods: list[dict[str, list[tsdb.Chunk]]]
    # For kube-state-metrics, as long as the pods run.
    zeros: list[tsdb.Chunk]
    ones: list[tsdb.Chunk]


@dataclasses.dataclass
class Profile:
    releases: list[Release]
    # In bytes. It lasts for a single scrape.
    memory_peak: int


def lifetimes(releases: int, rng: random.Random) -> list[range]:
    """The scrapes before, between and after the releases."""
    spacing = len(ALWAYS_READ) / releases
    times = [ALWAYS_READ.start + int(spacing * (release + rng.uniform(0.2, 0.8))) for release in range(releases)]
    return [range(start, stop) for start, stop in zip([0, *times], [*times, HOURS * SAMPLES_PER_HOUR])]


def pod_samples(cores: float, memory: float, life: range, rng: random.Random) -> dict[str, list[float]]:
    """A daily cycle with noise, by metric. Each pod has its own size."""
    cores *= rng.uniform(0.8, 1.2)
    memory *= rng.uniform(0.9, 1.1)
    load = [(1 + 0.5 * math.sin(scrape / SAMPLES_PER_HOUR / 24 * math.tau)) * rng.uniform(0.7, 1.3) for scrape in life]

    working_set = [memory * (0.9 + 0.1 * level) // 4096 * 4096 for level in load]
    microseconds = itertools.accumulate(int(cores * level * SCRAPE_SECONDS * 1e6) for level in load)
    return {
        CPU_USAGE: [total / 1e6 for total in microseconds],
        "container_cpu_cfs_periods_total": list(itertools.accumulate(min(300, int(200 * level)) for level in load)),
        "container_cpu_cfs_throttled_periods_total": list(itertools.accumulate(int(level > 1.7) for level in load)),
        WORKING_SET: working_set,
        "container_memory_rss": [size - PAGE_CACHE for size in working_set],
        "container_memory_cache": [PAGE_CACHE] * len(life),
        "container_oom_events_total": [0] * len(life),
    }


def with_kubelet_times(first_seconds: int, counter: list[float]) -> list[tsdb.Chunk]:
    """Each scrape gets a reading that is up to 15 seconds old, with the time of that reading. The rates stay the same."""
    rng = random.Random(counter[-1])
    times_ms = [(first_seconds + scrape * SCRAPE_SECONDS) * 1000 - rng.randrange(15_000) for scrape in range(len(counter))]

    values = counter[:1]
    for scrape in range(1, len(counter)):
        cores = (counter[scrape] - counter[scrape - 1]) / SCRAPE_SECONDS
        values.append(round(values[-1] + cores * (times_ms[scrape] - times_ms[scrape - 1]) / 1000, 6))
    return list(tsdb.encode_stamped(times_ms, values))


def encode(pods: list[dict[str, list[float]]], life: range, start_seconds: int) -> Release:
    def chunks(values: list[float], replica: int = 0, metric: str = "") -> list[tsdb.Chunk]:
        # Scrapes are aligned neither with the steps of a query nor with those of another node.
        origin = start_seconds + 7 + 11 * replica
        if metric == CPU_USAGE:
            return with_kubelet_times(origin + life[0] * SCRAPE_SECONDS, values)
        return list(tsdb.encode_series((origin + life[-1] * SCRAPE_SECONDS) * 1000, SCRAPE_SECONDS * 1000, values))

    encoded = [{metric: chunks(values, replica, metric) for metric, values in pod.items()} for replica, pod in enumerate(pods)]
    return Release(pods=encoded, zeros=chunks([0] * len(life)), ones=chunks([1] * len(life)))


def draw(number: int, start_seconds: int) -> Profile:
    """The values depend only on `number`."""
    rng = random.Random(number)
    cores = rng.uniform(0.02, 0.4)
    memory = rng.uniform(120, 450) * MIB
    peak = int(memory * rng.uniform(1.5, 2))
    peak_scrape = rng.choice(ALWAYS_READ)

    releases = []
    for life in lifetimes(RELEASES[number % len(RELEASES)], rng):
        pods = [pod_samples(cores, memory, life, rng) for _ in range(REPLICAS)]
        if peak_scrape in life:
            pods[0][WORKING_SET][peak_scrape - life.start] = peak
        releases.append(encode(pods, life, start_seconds))
    return Profile(releases=releases, memory_peak=peak)
