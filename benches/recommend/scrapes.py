"""What Prometheus holds of one container in the year's back-test. Each week is encoded once."""

import collections
import functools
import itertools
from collections.abc import Iterator

import bitbrains
import tsdb
from bitbrains import STEP_SECONDS, WEEK
from symptoms import Curve, Week

# rate() over five minutes needs two samples in each step of the trace.
SCRAPES_PER_STEP = 2
SCRAPE_SECONDS = STEP_SECONDS // SCRAPES_PER_STEP
RETENTION_MS = 10 * 86400 * 1000
WORKING_SET = 300 << 20
# Counters with few significant bits are quick to encode.
TICKS_PER_SECOND = 64
RESTARTS = "kube_pod_container_status_restarts_total"


@functools.lru_cache(maxsize=16)
def encode_seconds(end_ms: int, total: float, rates: tuple[float, ...]) -> tuple[list[tsdb.Chunk], float]:
    """The chunks of a counter that goes on from `total`, and its new total. A machine's environments share many."""
    increases = [round(rate * SCRAPE_SECONDS * TICKS_PER_SECOND) / TICKS_PER_SECOND for rate in rates]
    counter = list(itertools.accumulate(by_scrape(increases), initial=total))[1:]
    return tsdb.encode_series(end_ms, SCRAPE_SECONDS * 1000, counter), counter[-1]


def by_scrape(steps: Curve) -> Curve:
    return list(itertools.chain.from_iterable(zip(*[steps] * SCRAPES_PER_STEP)))


class Scrapes:
    def __init__(self, namespace: str, pod: str) -> None:
        self.labels = {"namespace": namespace, "pod": pod, "container": "app"}
        self.totals: dict[str, float] = collections.defaultdict(float)
        self.chunks: dict[str, list[tsdb.Chunk]] = collections.defaultdict(list)

    def append(self, number: int, week: Week) -> None:
        """Adds the week with this number, and drops the chunks that have left the retention."""
        end_ms = bitbrains.seconds_at((number + 1) * WEEK) * 1000

        rates = {"container_cpu_usage_seconds_total": week.usage,
                 "container_pressure_cpu_waiting_seconds_total": week.waiting}
        for metric, curve in rates.items():
            chunks, self.totals[metric] = encode_seconds(end_ms, self.totals[metric], tuple(curve))
            self.chunks[metric] += chunks

        restarts = list(itertools.accumulate(week.restarts, initial=self.totals[RESTARTS]))[1:]
        self.totals[RESTARTS] = restarts[-1]
        self.chunks[RESTARTS] += tsdb.encode_series(end_ms, SCRAPE_SECONDS * 1000, by_scrape(restarts))

        self.chunks["container_memory_working_set_bytes"] += tsdb.encode_series(end_ms, STEP_SECONDS * 1000, [WORKING_SET] * WEEK)

        for chunks in self.chunks.values():
            chunks[:] = [chunk for chunk in chunks if chunk.last_ms > end_ms - RETENTION_MS]

    def series(self) -> Iterator[tuple[dict[str, str], list[tsdb.Chunk]]]:
        for metric, chunks in self.chunks.items():
            source = {"job": "kube-state-metrics"} if metric == RESTARTS else {"job": "kubelet", "image": "example.com/app:1"}
            yield {"__name__": metric, **self.labels, **source}, chunks
