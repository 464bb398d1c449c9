"""What cAdvisor and kube-state-metrics show of a scenario of the follow-up benchmark."""

import dataclasses
import itertools
import random
from collections.abc import Iterator

import aftermath
import synthetic
import tsdb
from aftermath import ASKS, HOUR, SCRAPE_SECONDS, Replica, Scenario
from demand import Curve

Series = tuple[dict[str, str], list[tsdb.Chunk]]
PERIODS_PER_SCRAPE = SCRAPE_SECONDS * 10


def split(span: range, times: list[int]) -> list[range]:
    edges = [span.start, *sorted({time for time in times if span.start < time < span.stop}), span.stop]
    return [range(start, stop) for start, stop in zip(edges, edges[1:])]


def seconds(shares: Curve) -> Curve:
    """A counter of time. Few significant bits make it quick to encode."""
    return [total / 256 for total in itertools.accumulate([int(share * SCRAPE_SECONDS * 256) for share in shares])]


@dataclasses.dataclass
class Exporter:
    """The series of one workload. `zero` is the time at which its first scrape interval begins."""
    scenario: Scenario
    namespace: str
    zero: int
    days: list[int]
    # `encode` fills these once for all days, with invented pod names.
    pods: dict[str, range] = dataclasses.field(default_factory=dict)
    encoded: list[Series] = dataclasses.field(default_factory=list)

    def scraped_ms(self, now: int) -> int:
        """Each value is scraped at the end of its interval."""
        return (self.zero + (now + 1) * SCRAPE_SECONDS) * 1000

    def chunks(self, span: range, values: Curve) -> list[tsdb.Chunk]:
        """Only what Prometheus holds on one of the days. No chunk crosses the edge of a day's retention."""
        chunks = []
        windows = [aftermath.retained(day) for day in self.days]
        for part in split(span, [edge for each in (self.scenario.gap, *windows) for edge in (each.start, each.stop)]):
            if part and part.start not in self.scenario.gap and any(part.start in window for window in windows):
                last_ms = self.scraped_ms(part[-1])
                chunks += tsdb.encode_series(last_ms, SCRAPE_SECONDS * 1000, values[part.start - span.start:part.stop - span.start])
        return chunks

    def container_metrics(self, replica: Replica, life: range) -> dict[str, list[tsdb.Chunk]]:
        """A kill that ends the container never shows in its own count of OOM events."""
        during = slice(life.start, life.stop)
        metrics = {"container_cpu_usage_seconds_total": seconds(replica.cores[during]),
                   "container_memory_working_set_bytes": [size // 65536 * 65536 for size in replica.working_set[during]],
                   "container_oom_events_total": list(itertools.accumulate(int(replica.events.get(now) == "ChildKilled") for now in life))}
        if "limits.cpu" in self.scenario.old:
            periods = [int(share * PERIODS_PER_SCRAPE) for share in replica.periods[during]]
            throttled = (int(count * share) for count, share in zip(periods, replica.throttled[during]))
            metrics["container_cpu_cfs_periods_total"] = list(itertools.accumulate(periods))
            metrics["container_cpu_cfs_throttled_periods_total"] = list(itertools.accumulate(throttled))
        if self.scenario.lack != "no PSI":
            for name, shares in ("cpu_waiting", replica.cpu_waiting), ("memory_stalled", replica.memory_stalled):
                values = [0.0] * len(life) if self.scenario.lack == "PSI is 0" else seconds(shares[during])
                metrics[f"container_pressure_{name}_seconds_total"] = values
        return {name: self.chunks(life, values) for name, values in metrics.items()}

    def state_series(self, replica: Replica, pod: str, lives: list[range], rng: random.Random) -> Iterator[Series]:
        """An evicted pod stays for some hours, until it is deleted."""
        labels = {"job": "kube-state-metrics", "namespace": self.namespace, "pod": pod, "uid": f"{rng.getrandbits(128):032x}"}
        running = range(lives[0].start, lives[-1].stop)
        failed = 0
        if replica.events.get(running.stop) == "Evicted":
            next_ask = min(ask for ask in ASKS.values() if ask > running.stop)
            failed = min(rng.randint(HOUR, 24 * HOUR), next_ask - HOUR // 2 - running.stop)
        listed = range(running.start, running.stop + failed)
        yield {"__name__": "kube_pod_status_reason", "reason": "Evicted", **labels}, self.chunks(listed, [0] * len(running) + [1] * failed)
        labels["container"] = "app"
        restarts = [number for number, life in enumerate(lives) for _ in life] + [len(lives) - 1] * failed
        yield {"__name__": "kube_pod_container_status_restarts_total", **labels}, self.chunks(listed, restarts)
        if len(lives) > 1:
            # No scenario restarts a container for two reasons.
            since = range(lives[1].start, running.stop)
            name = "kube_pod_container_status_last_terminated_reason"
            yield {"__name__": name, "reason": replica.events[since.start], **labels}, self.chunks(since, [1] * len(since))

    def series(self) -> Iterator[Series]:
        scenario = self.scenario
        rng = random.Random(scenario.name)
        counts = aftermath.pod_counts(scenario, scenario.new)
        whole = range(aftermath.retained(max(self.days)).stop)
        replica = aftermath.simulate(scenario, scenario.new, is_first=True, during=whole)
        encoded: dict[range, dict[str, list[tsdb.Chunk]]] = {}
        for slot in range(max(counts)):
            if slot == 1:
                # The other replicas are alike, and share their chunks.
                replica = aftermath.simulate(scenario, scenario.new, is_first=False, during=whole)
                encoded = {}
            replaced = scenario.releases + [now for now, event in replica.events.items() if event == "Evicted"]
            scaled = [now for now in whole[1:] if (counts[now] > slot) != (counts[now - 1] > slot)]
            restarted = [now for now, event in replica.events.items() if event in ("OOMKilled", "Error")]
            for span in split(whole, replaced + scaled):
                if counts[span.start] <= slot:
                    continue
                pod = synthetic.generated_name(self.replicaset(span.start), 5, rng)
                self.pods[pod] = span
                lives = split(span, restarted)
                yield from self.state_series(replica, pod, lives, rng)
                node = f"node-{rng.randrange(20)}"
                for life in lives:
                    if life not in encoded:
                        encoded[life] = self.container_metrics(replica, life)
                    labels = {**synthetic.cadvisor_labels(self.namespace, pod, rng), "node": node, "instance": f"{node}:10250"}
                    yield from (({"__name__": name, **labels}, chunks) for name, chunks in encoded[life].items())

    def replicaset(self, now: int) -> str:
        releases = sum(release <= now for release in self.scenario.releases)
        return synthetic.generated_name(self.scenario.name, 10, random.Random(releases))

    def on_day(self, day: int, running: list[str]) -> Iterator[Series]:
        """The retained samples. The pods of that time, and their ReplicaSet, get the names in `running`."""
        current = self.replicaset(ASKS[day])
        names = {pod: pod.replace(current, running[0].rsplit("-", 1)[0]) for pod in self.pods}
        names.update(zip((pod for pod, span in self.pods.items() if ASKS[day] in span), running))
        window = aftermath.retained(day)
        times = range(self.scraped_ms(window.start), self.scraped_ms(window.stop))
        for labels, chunks in self.encoded:
            yield {**labels, "pod": names[labels["pod"]]}, [chunk for chunk in chunks if chunk.first_ms in times]


def encode(exporter: Exporter) -> Exporter:
    """Returns its argument, because it runs in another process."""
    exporter.encoded = [(labels, chunks) for labels, chunks in exporter.series() if chunks]
    return exporter


def without_psi(series: list[Series]) -> list[Series]:
    return [(labels, chunks) for labels, chunks in series if not labels["__name__"].startswith("container_pressure_")]
