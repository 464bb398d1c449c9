"""Seeded workloads with known demand for every minute of three weeks. `recommend` is asked after the second."""

import dataclasses
import itertools
import math
import random
from collections.abc import Iterator
from typing import Optional

from profiles import MIB

HOUR, DAY, WEEK = 60, 1440, 10080
ASK, END = 2 * WEEK, 3 * WEEK
KINDS = "cycle", "bursts", "nightly", "weekly", "leader", "leak", "release", "hpa", "cronjob", "zero"
HPA_TARGET = 0.7
# The usage of a minute differs from its mean by at most this share.
NOISE = {"cpu": 0.2, "memory": 0.02}

Curve = list[float]


@dataclasses.dataclass
class Pod:
    """Cores and bytes for each minute from `start`."""
    start: int
    generation: int
    usage: dict[str, Curve]

    @property
    def end(self) -> int:
        return self.start + len(self.usage["cpu"])

    def during(self, resource: str, start: int, end: int) -> Curve:
        return self.usage[resource][max(start - self.start, 0):max(end - self.start, 0)]


class Workload:
    """Workloads with the same seed differ only in the number of their pods, and in each pod's own noise and timing."""

    def __init__(self, name: str, kind: str, seed: str, replicas: int) -> None:
        self.name, self.kind, self.seed, self.replicas = name, kind, seed, replicas
        rng = random.Random(seed)
        self.base = {"cpu": rng.choice((0.05, 0.1, 0.2, 0.4)) * rng.uniform(1, 2), "memory": rng.uniform(100, 800) * MIB}
        self.swing, self.weekend, self.phase = rng.uniform(0, 0.7), rng.uniform(0.5, 1), rng.randrange(WEEK)
        # How much more a pod uses during an event, as a factor.
        self.height = {"cpu": rng.uniform(2, 6), "memory": rng.uniform(1.5, 6)}
        if kind in ("bursts", "hpa", "cycle", "zero", "leak"):
            self.height = {"cpu": self.height["cpu"] if kind in ("bursts", "hpa") else 1, "memory": 1}
        self.leak_per_day = rng.uniform(0.1, 0.4) if kind == "leak" else 0
        self.is_staggered = rng.random() < 0.5
        self.period, self.length = self.schedule(rng)
        self.deploys = self.draw_deploys(rng)
        self.resources = self.provision(rng)

    def schedule(self, rng: random.Random) -> tuple[int, int]:
        """The minutes between two events, and their length. Events that take about 5 % of the time are left out: any
        percentile jumps there."""
        return {
            "bursts": (rng.choice((10, 30, 6 * HOUR)), 1),
            "hpa": (rng.choice((10, HOUR, DAY)), 1),
            "nightly": (DAY, rng.choice((rng.randint(10, 30), rng.randint(2 * HOUR, 4 * HOUR)))),
            "weekly": (WEEK, rng.randint(HOUR // 2, 4 * HOUR)),
            "release": (END, rng.randint(6 * HOUR, 3 * DAY)),
            "cronjob": (rng.choice((HOUR, 6 * HOUR, DAY)), rng.randint(4, 30)),
            "zero": (DAY, rng.randint(4 * HOUR, 10 * HOUR)),
        }.get(self.kind, (END, 0))

    def draw_deploys(self, rng: random.Random) -> list[int]:
        """None is in the hour in which `recommend` is asked, because the cluster's pods stay the same."""
        mean = rng.choice((2 * DAY, 4 * DAY)) if self.kind == "leak" else rng.choice((8 * HOUR, DAY, 3 * DAY, WEEK, 4 * END))
        times = list(itertools.accumulate(round(mean * rng.uniform(0.6, 1.4)) for _ in range(END // mean * 2)))
        if self.kind == "release":
            self.phase = rng.randrange(ASK - self.length - 12 * HOUR)
            times += [self.phase, self.phase + self.length]
        if self.kind == "hpa":
            times += self.ends_of_highest_bursts()
        if self.kind == "zero":
            self.phase = (ASK + rng.randrange(2 * HOUR, DAY - self.length - HOUR)) % DAY
        return sorted({time for time in times if 0 < time < END and not ASK - 15 < time < ASK + HOUR})

    def ends_of_highest_bursts(self) -> list[int]:
        """One for each day. At a quieter time, even the old and the new pods together would stay below the peak."""
        bursts = [level * is_burst for level, is_burst in zip(self.load(), self.events(0))]
        return [max(range(start, start + DAY), key=lambda minute: bursts[minute]) + 1 for start in range(0, END, DAY)]

    def provision(self, rng: random.Random) -> dict[str, float]:
        """Mostly generous requests, and limits that no minute exceeds."""
        peak = {name: self.base[name] * self.height[name] * (1 + NOISE[name]) for name in self.base}
        peak["memory"] *= 1 + self.leak_per_day * 12
        factor = rng.uniform(0.5, 1) if rng.random() < 0.15 and self.kind != "hpa" else rng.uniform(1.2, 6)
        if self.kind == "hpa" and rng.random() < 0.5:
            factor *= self.height["cpu"]
        values = {"requests.cpu": self.base["cpu"] * factor, "requests.memory": self.base["memory"] * min(factor, 4)}
        for name in self.base:
            values[f"limits.{name}"] = max(peak[name], values[f"requests.{name}"]) * rng.uniform(1.05, 2)
        shape = rng.choices(("burstable", "no CPU limit", "equal memory", "guaranteed"), (3, 4, 2, 1))[0]
        for name in {"equal memory": ["memory"], "guaranteed": ["cpu", "memory"]}.get(shape, []):
            values[f"requests.{name}"] = values[f"limits.{name}"]
        if shape == "no CPU limit":
            del values["limits.cpu"]
        return {key: math.ceil(value * 1000) / 1000 if key.endswith("cpu") else math.ceil(value / MIB) * MIB
                for key, value in values.items()}

    def load(self) -> Curve:
        """The daily and weekly cycle, at most 1."""
        angles = ((minute + self.phase) / DAY * math.tau for minute in range(END))
        return [(1 - self.swing * (1 + math.cos(angle)) / 2) * (self.weekend if angle // math.tau % 7 >= 5 else 1)
                for angle in angles]

    def events(self, shift: int) -> list[bool]:
        if self.kind == "release":
            return [self.phase <= minute < self.phase + self.length for minute in range(END)]
        return [(minute - self.phase - shift) % self.period < self.length for minute in range(END)]

    def pod_counts(self, load: Curve) -> list[int]:
        """The replicas in each minute. The HPA has scaled to the load of each hour, with its bursts."""
        if self.kind in ("cronjob", "zero"):
            return [self.replicas * is_running for is_running in self.events(0)]
        if self.kind != "hpa":
            return [self.replicas] * END
        per_pod = self.base["cpu"] / (self.resources["requests.cpu"] * HPA_TARGET)
        hours = [max(1, min(2, max(load[start:start + HOUR]) * per_pod * self.height["cpu"])) for start in range(0, END, HOUR)]
        hours[ASK // HOUR] = hours[ASK // HOUR - 1]
        return [math.ceil(self.replicas * hours[minute // HOUR]) for minute in range(END)]

    def replicas_when_asked(self) -> int:
        return self.pod_counts(self.load())[ASK]

    def slot_usage(self, slot: int, load: Curve, counts: list[int], rng: random.Random) -> dict[str, Curve]:
        """The mean usage of the pods that follow each other as one replica."""
        is_own = self.is_staggered and self.kind in ("bursts", "nightly", "weekly")
        events = [slot == 0] * END if self.kind == "leader" else self.events(rng.randrange(self.period) if is_own else 0)
        cpu, memory = (self.base[name] for name in ("cpu", "memory"))
        high_cpu, high_memory = (self.base[name] * self.height[name] for name in ("cpu", "memory"))
        if self.kind == "cronjob":
            # It loads, computes and uploads.
            events = [1 <= (minute - self.phase) % self.period < self.length - 1 for minute in range(END)]
            load = [1.0] * END
        shares = (self.replicas / max(count, 1) for count in counts)
        # A job needs the same at any time of day.
        is_job = self.kind in ("nightly", "weekly")
        return {"cpu": [(high_cpu * (1 if is_job else level) if event else cpu * level) * share
                        for event, level, share in zip(events, load, shares)],
                "memory": [(high_memory if event else memory) * (0.9 + 0.1 * level) for event, level in zip(events, load)]}

    def pods(self) -> Iterator[Pod]:
        rng, load = random.Random(self.name + self.seed), self.load()
        counts = self.pod_counts(load)
        noise = {name: [1 + rng.uniform(-size, size) for _ in range(2 * END)] for name, size in NOISE.items()}
        starts = [0] if self.kind == "cronjob" else [0, *self.deploys]
        for slot in range(max(counts)):
            means = self.slot_usage(slot, load, counts, rng)
            for generation, (first, last) in enumerate(zip(starts, [*starts[1:], END])):
                for is_running, minutes in itertools.groupby(range(first, last), lambda minute: counts[minute] > slot):
                    if is_running:
                        yield self.pod(list(minutes), generation, means, noise, rng.randrange(END))

    def pod(self, minutes: list[int], generation: int, means: dict[str, Curve], noise: dict[str, Curve], offset: int) -> Pod:
        start, end = minutes[0], minutes[-1] + 1
        usage = {name: [mean * factor for mean, factor in zip(means[name][start:end], noise[name][offset:offset + end - start])]
                 for name in means}
        if self.leak_per_day:
            usage["memory"] = [size * (1 + self.leak_per_day * age / DAY) for age, size in enumerate(usage["memory"])]
        return Pod(start, generation, usage)


def draw_pairs(seed: int, workloads: int, max_pods: Optional[int] = None) -> list[tuple[Workload, Workload]]:
    """Pairs of a workload with 1 to 4 pods and its twin with 5 to 50."""
    rng, pairs = random.Random(seed), []
    for number, kind in zip(range(workloads // 2), itertools.cycle(KINDS)):
        many = rng.choices((5, 8, 12, 20, 50), (6, 6, 4, 3, 1))[0]
        sizes = {"few": rng.randint(1, 4), "many": min(many, max_pods or many, 8 if kind == "cronjob" else many)}
        few, twin = (Workload(f"{kind}-{number:02}-{size}", kind, f"{seed}/{number}", pods) for size, pods in sizes.items())
        pairs.append((few, twin))
    return pairs
