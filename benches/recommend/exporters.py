"""What cAdvisor and kube-state-metrics show of a scenario of the follow-up benchmark."""

import dataclasses
import itertools
import random
from collections.abc import Iterator

import aftermath
import synthetic
import tsdb
from aftermath import ASK, END, FROZEN, HOUR, SCRAPE_SECONDS, Replica, Scenario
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

    def chunks(self, span: range, values: Curve) -> list[tsdb.Chunk]:
        """Each value is scraped at the end of its interval, unless Prometheus has a gap there."""
        chunks = []
        for part in split(span, [self.scenario.gap.start, self.scenario.gap.stop]):
            if part and part.start not in self.scenario.gap:
                last_ms = (self.zero + part.stop * SCRAPE_SECONDS) * 1000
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
            failed = min(rng.randint(HOUR, 24 * HOUR), ASK - HOUR // 2 - running.stop)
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

    def series(self, running: list[str]) -> Iterator[Series]:
        """The pods that remain at the end get the names in `running`."""
        scenario = self.scenario
        rng = random.Random(scenario.name)
        counts = aftermath.pod_counts(scenario, scenario.new)
        names = iter(running)
        replica = aftermath.simulate(scenario, scenario.new, is_first=True)
        encoded: dict[range, dict[str, list[tsdb.Chunk]]] = {}
        for slot in range(max(counts)):
            if slot == 1:
                # The other replicas are alike, and share their chunks.
                replica = aftermath.simulate(scenario, scenario.new, is_first=False)
                encoded = {}
            replaced = scenario.releases + [now for now, event in replica.events.items() if event == "Evicted"]
            scaled = [now for now in range(1, FROZEN) if (counts[now] > slot) != (counts[now - 1] > slot)]
            restarted = [now for now, event in replica.events.items() if event in ("OOMKilled", "Error")]
            for span in split(range(END), replaced + scaled):
                if counts[span.start] <= slot:
                    continue
                pod = next(names) if span.stop == END else synthetic.generated_name(self.replicaset(span, running), 5, rng)
                lives = split(span, restarted)
                yield from self.state_series(replica, pod, lives, rng)
                node = f"node-{rng.randrange(20)}"
                for life in lives:
                    if life not in encoded:
                        encoded[life] = self.container_metrics(replica, life)
                    labels = {**synthetic.cadvisor_labels(self.namespace, pod, rng), "node": node, "instance": f"{node}:10250"}
                    yield from (({"__name__": name, **labels}, chunks) for name, chunks in encoded[life].items())

    def replicaset(self, span: range, running: list[str]) -> str:
        later_releases = sum(release > span.start for release in self.scenario.releases)
        if later_releases == 0:
            return running[0].rsplit("-", 1)[0]
        return synthetic.generated_name(self.scenario.name, 10, random.Random(later_releases))


def export(exporter: Exporter, running: list[str]) -> list[Series]:
    return list(exporter.series(running))
