"""A physical model of a workload in the week before a change and the week after it. It knows nothing of kapr's rules.

The truth is a counterfactual: the following week is simulated with the new values and with the old ones."""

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
ASK = CHANGE + WEEK
END = ASK + 2 * HOUR
# From here on no pod comes or goes, because the cluster's pods stay the same.
FROZEN = ASK - HOUR
START_SCRAPES = 2
MAX_REPLICAS = 12
# A change is harmful if it adds this share of time for two hours of the week. It is harmless if it adds a quarter of
# that for at most ten minutes. No workload is drawn from between the two.
HARM = {"cpu_waiting": 0.15, "throttled": 0.25, "memory_stalled": 0.05}
HARMFUL_SCRAPES = 2 * HOUR
HARMLESS_SCRAPES = 5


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
    noisy: range = range(0)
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
    for start in range(0, FROZEN, HOUR // 2):
        target = HPA_TARGET * (after if start >= CHANGE else scenario.old)[f"requests.{scenario.hpa}"] / mean
        traffic = max(scenario.load[start:start + HOUR // 2]) * scenario.replicas
        if scenario.hpa == "cpu":
            wanted = scenario.cores * traffic / target
        else:
            room = max(target - scenario.memory * (1 - scenario.memory_swing), 1)
            wanted = scenario.memory * scenario.memory_swing * traffic / room
        counts += [min(MAX_REPLICAS, max(scenario.replicas, math.ceil(wanted)))] * (HOUR // 2)
    return counts + counts[-1:] * (END - FROZEN)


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
            if safe_until <= now < FROZEN:
                replica.events[now] = "ChildKilled" if scenario.kills_child else "OOMKilled"
                safe_until = now + 2 * HOUR
        elif node[now] and size > request:
            if not scenario.evicts:
                stalled += node[now] * 0.5 * (1 - request / size)
            elif safe_until <= now < FROZEN:
                replica.events[now] = "Evicted"
                safe_until = now + 12 * HOUR
        replica.working_set[now] = size
        replica.memory_stalled[now] = stalled


def simulate(scenario: Scenario, after: Values, is_first: bool, since: int = 0) -> Replica:
    """The first replica, or each of the others, with the values `after` from the change on."""
    share = scenario.replicas * (1 if is_first else scenario.others)
    traffic = [level * share / count for level, count in zip(scenario.load, pod_counts(scenario, after))]
    replica = Replica(zeros(), zeros(), zeros(), zeros(), zeros(), zeros(), {})
    node_cpu = scenario.node_cpu if is_first or not scenario.is_one_node else zeros()
    # One eviction relieves the node.
    node_memory = scenario.node_memory if is_first or not (scenario.is_one_node or scenario.evicts) else zeros()
    for values, span in (scenario.old, range(since, CHANGE)), (after, range(CHANGE, END)):
        run_cpu(scenario, replica, values, traffic, span, node_cpu)
        run_memory(scenario, replica, values, traffic, span, node_memory)
    if is_first:
        replica.events.update(scenario.fated)
    return replica


@dataclasses.dataclass
class Truth:
    """What the change added to the following week. Without `is_clear`, it is neither harmful nor harmless."""
    harms: list[str]
    is_clear: bool


def truth(scenario: Scenario) -> Truth:
    """The first pod is the worst. A slower start is no harm."""
    changed = simulate(scenario, scenario.new, is_first=True, since=CHANGE)
    unchanged = simulate(scenario, scenario.old, is_first=True, since=CHANGE)
    starts = starting(scenario)
    week = [now for now in range(CHANGE, ASK) if now not in starts]
    harms = []
    is_harmless = changed.events == unchanged.events
    for symptom, threshold in HARM.items():
        with_new = getattr(changed, symptom)
        with_old = getattr(unchanged, symptom)
        added = sorted((with_new[now] - with_old[now] for now in week), reverse=True)
        is_harmless &= added[HARMLESS_SCRAPES] < threshold / 4
        if added[HARMFUL_SCRAPES] >= threshold:
            hours = sum(share >= threshold for share in added) / HOUR
            harms.append(f"{symptom} +{added[HARMFUL_SCRAPES]:.2f} in the worst 2 h, over +{threshold} for {hours:.0f} h")
    events = [event for now, event in changed.events.items() if now not in unchanged.events]
    if len(changed.events) > len(unchanged.events):
        harms.append(f"{len(events)} x {events[0]}")
    counts = zip(pod_counts(scenario, scenario.new)[CHANGE:ASK], pod_counts(scenario, scenario.old)[CHANGE:ASK])
    factors = sorted((with_new / with_old for with_new, with_old in counts), reverse=True)
    is_harmless &= factors[0] <= 1
    if factors[HARMFUL_SCRAPES] >= 1.25:
        harms.append(f"{factors[HARMFUL_SCRAPES]:.2f} x the pods in the worst 2 h")
    return Truth(harms, is_clear=bool(harms) or is_harmless)
