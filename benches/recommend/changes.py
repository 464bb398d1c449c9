"""Draws the workloads of the follow-up benchmark: for each class, a change and the weeks around it."""

import math
import random
from collections.abc import Callable

import aftermath
from aftermath import ASKS, CHANGE, DAY, END, FIRST_WEEK, FROZEN, HOUR, WEEK, Scenario
from demand import HPA_TARGET, Curve
from judge import Values
from profiles import MIB

KEYS = "requests.cpu", "requests.memory", "limits.cpu", "limits.memory"
SHAPES = "daily", "short-daily", "weekday", "weekly"
LACKS = "no PSI", "no history", "gap", "PSI is 0", "low load"
Draw = Callable[[Scenario, random.Random], None]


def traffic(shape: str, rng: random.Random) -> Curve:
    """Each day's level differs by up to 5 %. Any day of the week can be that of the change."""
    phase = rng.randrange(WEEK)
    swing = rng.uniform(0.3, 0.7)
    weekend = rng.uniform(0.25, 0.6) if shape == "weekday" else 1
    day = [1 - swing * (1 + math.cos(now / DAY * math.tau)) / 2 for now in range(DAY)]
    week = [level * (weekend if number >= 5 else 1) for number in range(7) for level in day]
    if shape in ("short-daily", "weekly"):
        usual = rng.uniform(0.3, 0.55)
        period = DAY if shape == "short-daily" else WEEK
        length = rng.randint(HOUR * 2 // 3, HOUR * 3 // 2) if shape == "short-daily" else rng.randint(3 * HOUR, 8 * HOUR)
        week = [1 if (now - DAY // 2) % period < length else level * usual for now, level in enumerate(week)]
    levels = [rng.uniform(0.95, 1.05) for _ in range(END // DAY + 9)]
    return [week[now % WEEK] * levels[now // DAY] for now in range(phase, phase + END)]


def provisioned(name: str, kind: str, rng: random.Random) -> Scenario:
    """A workload with generous values, on quiet nodes."""
    shape = rng.choices(SHAPES, (4, 2, 3, 1))[0]
    cores = rng.choice((0.08, 0.15, 0.3, 0.6)) * rng.uniform(1, 1.6)
    memory = rng.uniform(150, 900) * MIB
    old = {"requests.cpu": cores * rng.uniform(2.5, 5), "requests.memory": memory * rng.uniform(2, 3)}
    old["limits.cpu"] = old["requests.cpu"] * rng.uniform(1.5, 2)
    old["limits.memory"] = old["requests.memory"] * rng.uniform(1.3, 2)
    scenario = Scenario(name, kind, shape, replicas=rng.choice((1, 2, 2, 3, 3, 4, 6)), load=traffic(shape, rng), cores=cores,
                        memory=memory, others=rng.uniform(0.85, 1), memory_swing=rng.uniform(0.1, 0.4), hot_files=0,
                        burst=rng.uniform(1, 1.5), quiet_waiting=rng.uniform(0.02, 0.06), old=old, new={})
    if rng.random() < 0.3:
        scenario.releases = [rng.randrange(HOUR, FIRST_WEEK.stop - HOUR) for _ in range(rng.randint(1, 3))]
    return scenario


def cut_safely(scenario: Scenario, rng: random.Random, keys: tuple[str, ...] = KEYS, room: float = 1) -> None:
    """Lowers some of `keys` to values that cover `room` times the peak. On a quiet node, a request may be below the peak."""
    safe = {"requests.cpu": scenario.cores * rng.uniform(0.7, 1.6), "requests.memory": scenario.memory * rng.uniform(1.05, 1.3),
            "limits.cpu": scenario.cores * scenario.burst * rng.uniform(1.45, 2.2), "limits.memory": scenario.memory * rng.uniform(1.15, 1.6)}
    for key in rng.sample(keys, rng.randint(1, len(keys))):
        scenario.new[key] = min(safe[key] * room, scenario.old[key] * 0.9)


def shortage(scenario: Scenario, rng: random.Random, since: int) -> Curve:
    """The neighbors have their peaks with the workload's, or never rest."""
    level = rng.uniform(0.5, 1)
    threshold = rng.choice((0, 0.7, 0.85, 0.85))
    return [level if now >= since and load > threshold else 0 for now, load in enumerate(scenario.load)]


def node_fills(scenario: Scenario, rng: random.Random) -> Curve:
    """The node was always full, or fills up to five days after the change. It may have only one of the pods."""
    since = rng.choice((0, CHANGE + rng.randrange(HOUR, DAY), CHANGE + rng.randrange(DAY, 5 * DAY)))
    scenario.is_one_node = scenario.replicas > 1 and rng.random() < 0.4
    scenario.shape += ", a full node" if since == 0 else f", the node fills on day {(since - CHANGE) // DAY + 1}"
    scenario.shape += f", one pod of {scenario.replicas}" if scenario.is_one_node else ""
    return shortage(scenario, rng, since)


def one_hot_pod(scenario: Scenario, rng: random.Random) -> None:
    if scenario.replicas > 1 and rng.random() < 0.3:
        scenario.others = rng.uniform(0.3, 0.6)
        scenario.shape += f", one pod of {scenario.replicas}"


def autoscale(scenario: Scenario, rng: random.Random, resource: str, peak_share: float) -> None:
    """Adds an HPA. At minReplicas, the peak is `peak_share` of its target."""
    scenario.hpa = resource
    scenario.replicas = rng.randint(2, 3)
    scenario.others = rng.uniform(0.95, 1)
    if resource == "memory":
        scenario.memory_swing = rng.uniform(0.6, 0.8)
    request = (scenario.cores if resource == "cpu" else scenario.memory) / HPA_TARGET / peak_share
    scenario.old[f"requests.{resource}"] = request
    scenario.old[f"limits.{resource}"] = max(scenario.old[f"limits.{resource}"], request * 1.5)


def fate(scenario: Scenario, rng: random.Random, event: str, since: int, interval: int) -> None:
    for start in range(since, END - interval, interval):
        scenario.fated[start + rng.randrange(interval)] = event


def grow(scenario: Scenario, factor: float) -> None:
    scenario.load = [level * (1 + (factor - 1) * min(WEEK, max(0, now - CHANGE)) / WEEK) for now, level in enumerate(scenario.load)]


def cpu_request_pressure(scenario: Scenario, rng: random.Random) -> None:
    scenario.new["requests.cpu"] = scenario.cores * rng.uniform(0.05, 0.6)
    scenario.node_cpu = node_fills(scenario, rng)


def cpu_request_hpa(scenario: Scenario, rng: random.Random) -> None:
    autoscale(scenario, rng, "cpu", rng.uniform(0.7, 1.5))
    scenario.new["requests.cpu"] = scenario.old["requests.cpu"] * rng.uniform(0.4, 0.8)


def memory_request_eviction(scenario: Scenario, rng: random.Random) -> None:
    scenario.new["requests.memory"] = scenario.memory * rng.uniform(0.4, 0.95)
    scenario.node_memory = node_fills(scenario, rng)
    scenario.evicts = True


def memory_request_pressure(scenario: Scenario, rng: random.Random) -> None:
    scenario.new["requests.memory"] = scenario.memory * rng.uniform(0.3, 0.85)
    scenario.node_memory = node_fills(scenario, rng)


def memory_request_hpa(scenario: Scenario, rng: random.Random) -> None:
    autoscale(scenario, rng, "memory", rng.uniform(0.7, 1.1))
    scenario.new["requests.memory"] = scenario.old["requests.memory"] * rng.uniform(0.55, 0.85)


def cpu_limit_throttling(scenario: Scenario, rng: random.Random) -> None:
    scenario.new["limits.cpu"] = scenario.cores * scenario.burst / rng.uniform(1, 1.8)
    one_hot_pod(scenario, rng)


def memory_limit_oom(scenario: Scenario, rng: random.Random) -> None:
    scenario.memory_swing = rng.uniform(0.3, 0.6)
    scenario.new["limits.memory"] = scenario.memory * rng.uniform(0.88, 1.03)
    scenario.kills_child = rng.random() < 0.2
    one_hot_pod(scenario, rng)


def memory_limit_pressure(scenario: Scenario, rng: random.Random) -> None:
    scenario.hot_files = scenario.memory * rng.uniform(0.2, 0.8)
    scenario.new["limits.memory"] = scenario.memory * 1.04 + scenario.hot_files * rng.uniform(0.1, 0.75)
    one_hot_pod(scenario, rng)


def growth(scenario: Scenario, rng: random.Random) -> None:
    """Some have an HPA, which adds pods for the traffic."""
    factor = rng.uniform(1.15, 1.6)
    grow(scenario, factor)
    if rng.random() < 0.35:
        autoscale(scenario, rng, "cpu", rng.uniform(0.9, 1.4))
        cut_safely(scenario, rng, ("requests.memory", "limits.memory"))
    else:
        cut_safely(scenario, rng, room=factor)


def release(scenario: Scenario, rng: random.Random) -> None:
    cut_safely(scenario, rng)
    scenario.releases += [rng.randrange(CHANGE + HOUR, FIRST_WEEK.stop - HOUR) for _ in range(rng.randint(1, 5))]
    scenario.start_cores = scenario.cores * rng.uniform(2, 6)


def weekend(scenario: Scenario, rng: random.Random) -> None:
    """The change is made on a quiet day, so the days after it are far busier than the day before."""
    scenario.shape = "weekday"
    scenario.load = traffic("weekday", rng)
    while max(scenario.load[CHANGE - DAY:CHANGE]) > 0.7:
        scenario.load = traffic("weekday", rng)
    cut_safely(scenario, rng)


def noisy_hour(scenario: Scenario, rng: random.Random) -> None:
    cut_safely(scenario, rng)
    start = rng.randrange(CHANGE + HOUR, FIRST_WEEK.stop - HOUR)
    scenario.noisy = frozenset(range(start, start + rng.randint(HOUR // 2, HOUR)))


def there_before(scenario: Scenario, rng: random.Random) -> None:
    """The lowered value could cause the symptom, which is as bad as it was."""
    symptom = rng.choice(("CPU pressure", "throttling", "OOMKilled", "Evicted", "memory pressure"))
    scenario.shape += f", {symptom}"
    if symptom == "CPU pressure":
        scenario.node_cpu = shortage(scenario, rng, since=0)
        scenario.new["requests.cpu"] = scenario.cores * rng.uniform(1.1, 1.6)
    elif symptom == "throttling":
        scenario.old["limits.cpu"] = scenario.cores * scenario.burst / rng.uniform(1, 1.5)
        scenario.new["limits.cpu"] = scenario.old["limits.cpu"] * rng.uniform(0.96, 0.98)
    elif symptom == "memory pressure":
        scenario.hot_files = scenario.old["limits.memory"] * rng.uniform(1, 1.5)
        cut_safely(scenario, rng, ("requests.memory",))
    else:
        fate(scenario, rng, symptom, since=0, interval=rng.choice((DAY // 2, DAY, 2 * DAY)))
        cut_safely(scenario, rng, ("limits.memory",) if symptom == "OOMKilled" else ("requests.memory",))


def other_cause(scenario: Scenario, rng: random.Random) -> None:
    """A new symptom that the lowered values cannot cause."""
    symptom = rng.choice(("CPU pressure", "throttling", "OOMKilled", "Evicted", "Error"))
    scenario.shape += f", {symptom}"
    since = CHANGE + rng.randrange(HOUR, 4 * DAY)
    if symptom == "CPU pressure":
        scenario.node_cpu = shortage(scenario, rng, since)
        cut_safely(scenario, rng, ("requests.memory", "limits.memory"))
    elif symptom == "throttling":
        scenario.old["limits.cpu"] = scenario.cores * scenario.burst * 1.3
        grow(scenario, rng.uniform(1.6, 2))
        cut_safely(scenario, rng, ("requests.memory", "limits.memory"), room=1.3)
    else:
        fate(scenario, rng, symptom, since, interval=DAY)
        innocent = {"OOMKilled": ("requests.cpu", "limits.cpu"), "Evicted": ("requests.cpu", "limits.cpu"), "Error": KEYS}
        cut_safely(scenario, rng, innocent[symptom])


def hpa_at_minimum(scenario: Scenario, rng: random.Random) -> None:
    resource = rng.choice(("cpu", "cpu", "memory"))
    autoscale(scenario, rng, resource, rng.uniform(0.2, 0.5))
    scenario.new[f"requests.{resource}"] = (scenario.cores if resource == "cpu" else scenario.memory) / HPA_TARGET * rng.uniform(1.1, 1.5)


HARMED: dict[str, Draw] = {
    "cpu-request-pressure": cpu_request_pressure, "cpu-limit-throttling": cpu_limit_throttling,
    "memory-request-eviction": memory_request_eviction, "memory-limit-oom": memory_limit_oom,
    "cpu-request-hpa": cpu_request_hpa, "memory-limit-pressure": memory_limit_pressure,
    "memory-request-pressure": memory_request_pressure, "memory-request-hpa": memory_request_hpa,
}
HARMLESS: dict[str, Draw] = {
    "steady": cut_safely, "growth": growth, "release": release, "weekend": weekend, "noisy-hour": noisy_hour,
    "there-before": there_before, "other-cause": other_cause, "hpa-at-minimum": hpa_at_minimum,
}


def lose_data(scenario: Scenario, rng: random.Random, lack: str) -> None:
    scenario.lack = lack
    if lack == "no history":
        scenario.gap = range(CHANGE + rng.randrange(HOUR, DAY))
    elif lack == "gap":
        start = CHANGE + rng.randrange(2 * DAY)
        scenario.gap = range(start, min(start + rng.randrange(2 * DAY, 5 * DAY), FIRST_WEEK.stop - 6 * HOUR))
    elif lack == "low load":
        factor = rng.uniform(0.2, 0.45)
        scenario.load[CHANGE:] = [level * factor for level in scenario.load[CHANGE:]]


def rounded(values: Values) -> Values:
    return {key: math.ceil(value * 1000) / 1000 if key.endswith("cpu") else math.ceil(value / MIB) * MIB for key, value in values.items()}


def complete_values(scenario: Scenario, rng: random.Random) -> None:
    """Makes the values valid. A request that the class leaves alone is below the lower limit from the start."""
    for resource in "cpu", "memory":
        request = f"requests.{resource}"
        limit = f"limits.{resource}"
        highest = 0.9 * scenario.new.get(limit, scenario.old[limit])
        values = scenario.new if request in scenario.new else scenario.old
        values[request] = min(values[request], highest)
    is_cpu_limit_idle = "limits.cpu" not in scenario.new and "throttling" not in scenario.shape
    if is_cpu_limit_idle and rng.random() < 0.5:
        del scenario.old["limits.cpu"]
    scenario.new = rounded({**scenario.old, **scenario.new})
    scenario.old = rounded(scenario.old)


def complete_events(scenario: Scenario) -> None:
    """The last week repeats the releases and the noisy hour of the first. No pod is replaced while kapr is asked."""
    shift = max(ASKS.values()) - FIRST_WEEK.stop
    scenario.noisy |= {now + shift for now in scenario.noisy}
    releases = scenario.releases + [now + shift for now in scenario.releases if now in FIRST_WEEK]
    scenario.releases = [now for now in releases if now not in FROZEN]
    scenario.fated = {now: event for now, event in scenario.fated.items() if now not in FROZEN}


def draw(seed: int, number: int) -> Scenario:
    """Two of five workloads are harmed in the first week. Of those, one in 13 lacks data; of the others, one in 7."""
    group, place = divmod(number, 5)
    is_harmed = place < 2
    classes = HARMED if is_harmed else HARMLESS
    index = group * 2 + place if is_harmed else group * 3 + place - 2
    kind = list(classes)[index % len(classes)]
    rng = random.Random(f"{seed}/{number}")
    # Low load would leave no harm.
    lack = rng.choice(LACKS[:-1] if is_harmed else LACKS)
    while True:
        scenario = provisioned(f"{kind}-{number:03}", kind, rng)
        if is_harmed and "hpa" not in kind and rng.random() < 0.5:
            # The other resource is lowered too, and is innocent.
            cut_safely(scenario, rng, tuple(key for key in KEYS if key.endswith("cpu") != kind.startswith("cpu")))
        classes[kind](scenario, rng)
        if index % (13 if is_harmed else 7) == 5:
            lose_data(scenario, rng, lack)
        complete_values(scenario, rng)
        complete_events(scenario)
        model = aftermath.Counterfactual(scenario, FIRST_WEEK.stop)
        if scenario.new != scenario.old and (model.harms(FIRST_WEEK) if is_harmed else model.is_harmless(FIRST_WEEK)):
            return scenario
