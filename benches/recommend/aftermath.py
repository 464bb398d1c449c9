"""A physical model of a workload in the week before a change and the 40 days after it. It knows nothing of kapr's rules.

The truth is a counterfactual: those days are simulated with the new values and with the old ones."""

import dataclasses
import math
import random
from typing import Optional

from demand import HPA_TARGET, Curve
from judge import Values

# Time is counted in scrapes.
SCRAPE_SECONDS = 120
HOUR = 3600 // SCRAPE_SECONDS
DAY = 24 * HOUR
WEEK = 7 * DAY
CHANGE = WEEK + 6 * HOUR
FIRST_WEEK = range(CHANGE, CHANGE + WEEK)
RETENTION = 10 * DAY
# When kapr is asked, by the day after the change.
ASKS = {day: CHANGE + day * DAY for day in (3, 9, 12, 40)}
END = max(ASKS.values()) + HOUR
# Around those times no pod comes or goes, because the cluster's pods stay the same.
FROZEN = frozenset(now for ask in ASKS.values() for now in range(ask - HOUR, ask + HOUR))
START_SCRAPES = 2
MAX_REPLICAS = 12
# A change is harmful if it adds this share of time for two hours of the week. It is harmless if it adds a quarter of
# that for at most ten minutes. No first week is drawn from between the two.
HARM = {"cpu_waiting": 0.15, "throttled": 0.25, "memory_stalled": 0.05}
HARMFUL_SCRAPES = 2 * HOUR
HARMLESS_SCRAPES = 5


def retained(day: int) -> range:
    """What Prometheus holds on that day. The extra hour covers the time between the first run and the last."""
    return range(max(0, ASKS[day] - RETENTION), ASKS[day] + HOUR)


def zeros() -> Curve:
    return [0.0] * END


@dataclasses.dataclass
class Scenario:
    """Everything that happens to a workload, whatever its values are."""
    name: str
    kind: str
    shape: str
    replicas: int
    # The traffic, which is about 1 at its peak, and what the first pod needs then.
    load: Curve
    cores: float
    memory: float
    # What each other pod needs, as a share of that.
    others: float
    # The share of memory that follows the pod's traffic, and the files that it rereads, which the working set omits.
    memory_swing: float
    hot_files: float
    # The busiest CFS periods need this multiple of the mean.
    burst: float
    # The share of its busy time for which a pod waits on a quiet node.
    quiet_waiting: float
    old: Values
    new: Values
    # The share of time in which the node has no idle CPU, and how hard it reclaims memory.
    node_cpu: Curve = dataclasses.field(default_factory=zeros)
    node_memory: Curve = dataclasses.field(default_factory=zeros)
    is_one_node: bool = False
    # Whether the kubelet evicts before reclaim stalls the pods.
    evicts: bool = False
    # As on cgroup v1, an OOM kill ends a child process and not the container.
    kills_child: bool = False
    # Trouble that no value prevents: scrapes in which the node stalls every pod, and events of the first pod.
    noisy: frozenset[int] = frozenset()
    fated: dict[int, str] = dataclasses.field(default_factory=dict)
    releases: list[int] = dataclasses.field(default_factory=list)
    start_cores: float = 0
    # The resource that an HPA measures. Its minReplicas is `replicas`.
    hpa: Optional[str] = None
    lack: Optional[str] = None
    gap: range = range(0)


@dataclasses.dataclass
class Replica:
    """The pods that follow each other as one replica. An event is "OOMKilled", "Error", "Evicted" or "ChildKilled"."""
    cores: Curve
    periods: Curve
    throttled: Curve
    cpu_waiting: Curve
    working_set: Curve
    memory_stalled: Curve
    events: dict[int, str]


def pod_counts(scenario: Scenario, after: Values) -> list[int]:
    """An HPA keeps the mean usage of each half hour at its target."""
    if scenario.hpa is None:
        return [scenario.replicas] * END
    counts: list[int] = []
    mean = (1 + scenario.others * (scenario.replicas - 1)) / scenario.replicas
    for start in range(0, END, HOUR // 2):
        if start in FROZEN:
            counts += counts[-1:] * (HOUR // 2)
            continue
        target = HPA_TARGET * (after if start >= CHANGE else scenario.old)[f"requests.{scenario.hpa}"] / mean
        traffic = max(scenario.load[start:start + HOUR // 2]) * scenario.replicas
        if scenario.hpa == "cpu":
            wanted = scenario.cores * traffic / target
        else:
            room = max(target - scenario.memory * (1 - scenario.memory_swing), 1)
            wanted = scenario.memory * scenario.memory_swing * traffic / room
        counts += [min(MAX_REPLICAS, max(scenario.replicas, math.ceil(wanted)))] * (HOUR // 2)
    return counts


def starting(scenario: Scenario) -> set[int]:
    return {release + age for release in scenario.releases for age in range(START_SCRAPES)}


def run_cpu(scenario: Scenario, replica: Replica, values: Values, traffic: Curve, span: range, node: Curve) -> None:
    """The shares of waiting on a full node follow measurements on cgroup v2: about 0.28 within the request, and up to 0.7 above it."""
    request = values["requests.cpu"]
    limit = values.get("limits.cpu", math.inf)
    starts = starting(scenario)
    noise = random.Random(f"{scenario.name} {traffic[0]} {span.start}").random
    for now in span:
        wanted = scenario.cores * traffic[now] * (0.88 + 0.24 * noise()) + (scenario.start_cores if now in starts else 0)
        busy = wanted if wanted < 1 else 1
        active = 0.4 + 3 * busy if busy < 0.2 else 1
        waiting = scenario.quiet_waiting * busy * (0.8 + 0.4 * noise())
        if node[now]:
            starved = max(0, 1 - request / wanted)
            waiting += node[now] * (min(0.28, 1.4 * busy) + 0.45 * starved)
            wanted *= 1 - 0.55 * node[now] * starved
        excess = wanted * scenario.burst / limit - 0.8
        if excess > 0:
            replica.throttled[now] = min(0.95, excess)
            waiting += (1 - waiting) * 0.7 * active * replica.throttled[now]
            wanted = min(wanted, limit)
        if now in scenario.noisy:
            waiting += (1 - waiting) * 0.5
        replica.cores[now] = wanted
        replica.periods[now] = active
        replica.cpu_waiting[now] = waiting


def run_memory(scenario: Scenario, replica: Replica, values: Values, traffic: Curve, span: range, node: Curve) -> None:
    """A node that is short of memory takes it from pods above their request. A limit first squeezes out files, and then kills."""
    request = values["requests.memory"]
    limit = values["limits.memory"]
    noise = random.Random(f"{scenario.name} memory {traffic[0]} {span.start}").random
    safe_until = 0
    for now in span:
        size = scenario.memory * (1 - scenario.memory_swing * (1 - traffic[now])) * (0.99 + 0.02 * noise())
        stalled = 0.1 if now in scenario.noisy else 0.0
        if size + scenario.hot_files > limit and scenario.hot_files:
            stalled += 0.3 * min(1, (size + scenario.hot_files - limit) / scenario.hot_files)
        if size > limit:
            size = limit * (0.85 + 0.14 * (now * 0.618 % 1))
            if safe_until <= now and now not in FROZEN:
                replica.events[now] = "ChildKilled" if scenario.kills_child else "OOMKilled"
                safe_until = now + 2 * HOUR
        elif node[now] and size > request:
            if not scenario.evicts:
                stalled += node[now] * 0.5 * (1 - request / size)
            elif safe_until <= now and now not in FROZEN:
                replica.events[now] = "Evicted"
                safe_until = now + 12 * HOUR
        replica.working_set[now] = size
        replica.memory_stalled[now] = stalled


def simulate(scenario: Scenario, after: Values, is_first: bool, during: range = range(END)) -> Replica:
    """The first replica, or each of the others, with the values `after` from the change on."""
    share = scenario.replicas * (1 if is_first else scenario.others)
    traffic = [level * share / count for level, count in zip(scenario.load, pod_counts(scenario, after))]
    replica = Replica(zeros(), zeros(), zeros(), zeros(), zeros(), zeros(), {})
    node_cpu = scenario.node_cpu if is_first or not scenario.is_one_node else zeros()
    # One eviction relieves the node.
    node_memory = scenario.node_memory if is_first or not (scenario.is_one_node or scenario.evicts) else zeros()
    for values, span in (scenario.old, range(during.start, CHANGE)), (after, range(CHANGE, during.stop)):
        run_cpu(scenario, replica, values, traffic, span, node_cpu)
        run_memory(scenario, replica, values, traffic, span, node_memory)
    if is_first:
        replica.events.update(scenario.fated)
    return replica


@dataclasses.dataclass
class Truth:
    """On one day: what the change added to the last week, and whether it has added nothing so far. Both can be false."""
    harms: list[str]
    is_harmless: bool
    has_symptom: bool
    lack: Optional[str]


class Counterfactual:
    """The first pod, which is the worst, with and without the change. A slower start is no harm and no symptom."""

    def __init__(self, scenario: Scenario, until: int) -> None:
        self.scenario = scenario
        self.changed = simulate(scenario, scenario.new, is_first=True, during=range(CHANGE, until))
        self.unchanged = simulate(scenario, scenario.old, is_first=True, during=range(CHANGE, until))
        self.counts = pod_counts(scenario, scenario.new)
        self.old_counts = pod_counts(scenario, scenario.old)
        self.starts = starting(scenario)

    def added(self, symptom: str, span: range) -> Curve:
        """The worst scrape comes first."""
        with_new = getattr(self.changed, symptom)
        with_old = getattr(self.unchanged, symptom)
        return sorted((with_new[now] - with_old[now] for now in span if now not in self.starts), reverse=True)

    def added_events(self, span: range) -> list[str]:
        return [event for now, event in self.changed.events.items() if now in span and now not in self.unchanged.events]

    def harms(self, span: range) -> list[str]:
        harms = []
        for symptom, threshold in HARM.items():
            added = self.added(symptom, span)
            if added[HARMFUL_SCRAPES] >= threshold:
                hours = sum(share >= threshold for share in added) / HOUR
                harms.append(f"{symptom} +{added[HARMFUL_SCRAPES]:.2f} in the worst 2 h, over +{threshold} for {hours:.0f} h")
        if sum(now in span for now in self.changed.events) > sum(now in span for now in self.unchanged.events):
            events = self.added_events(span)
            harms.append(f"{len(events)} x {events[0]}")
        factors = sorted((self.counts[now] / self.old_counts[now] for now in span), reverse=True)
        if factors[HARMFUL_SCRAPES] >= 1.25:
            harms.append(f"{factors[HARMFUL_SCRAPES]:.2f} x the pods in the worst 2 h")
        return harms

    def is_harmless(self, span: range) -> bool:
        return (not self.added_events(span) and all(self.counts[now] <= self.old_counts[now] for now in span)
                and all(self.added(symptom, span)[HARMLESS_SCRAPES] < threshold / 4 for symptom, threshold in HARM.items()))

    def has_symptom(self, span: range) -> bool:
        """Of any size and any cause, except the waiting on a quiet node."""
        curves = self.scenario.node_cpu, self.changed.throttled, self.changed.memory_stalled
        return (any(now in self.changed.events or self.counts[now] > self.scenario.replicas for now in span)
                or any(curve[now] for curve in curves for now in span if now not in self.starts))


def lack(scenario: Scenario, day: int) -> Optional[str]:
    """A gap, or a fall of the load, ends as a lack when it leaves the retention."""
    ended = {"gap": scenario.gap.stop, "no history": scenario.gap.stop, "low load": CHANGE}
    return scenario.lack if ended.get(scenario.lack, END) > retained(day).start else None


def truths(scenario: Scenario, days: list[int]) -> dict[int, Truth]:
    """A workload whose harm begins later in the first week is not harmless before that."""
    model = Counterfactual(scenario, max(FIRST_WEEK.stop, ASKS[max(days)]))
    return {day: Truth(harms=model.harms(range(max(CHANGE, ASKS[day] - WEEK), ASKS[day])),
                       is_harmless=model.is_harmless(range(CHANGE, max(FIRST_WEEK.stop, ASKS[day]))),
                       has_symptom=model.has_symptom(range(max(CHANGE, retained(day).start), ASKS[day])),
                       lack=lack(scenario, day)) for day in days}
