"""What a container gets, and how long it waits, in each environment of the year's back-test. It knows nothing of kapr's rules."""

import dataclasses
import math
import random

import bitbrains
from bitbrains import WEEK, Machine

Curve = list[float]

HOUR = 3600 // bitbrains.STEP_SECONDS
QUARTER_WEEKS = 13
RESTARTS_APART = 3 * HOUR
# The share of its busy time for which a container waits on a quiet node.
QUIET_WAITING = 0.04
# The share of the demand above the request that a full node serves, as measured on cgroup v2.
SERVED_EXCESS = 1 / 3
# The waiting that no request prevents, without load and at the usual peak.
IDLE_WAITING = 0.03
PEAK_WAITING = 0.14


def p95(curve: Curve) -> float:
    return sorted(curve)[math.ceil(len(curve) * 0.95) - 1]


class Load:
    """A machine's demand in cores, repeated without end. A gap has the demand of the week before."""

    def __init__(self, machine: Machine) -> None:
        self.name = machine.name
        self.provisioned = machine.provisioned.cpu

        self.cores = [size.cpu if size else 0.0 for size in machine.usage]
        for step, size in enumerate(machine.usage):
            if size is None:
                self.cores[step] = self.cores[step - WEEK]

        self.usual_peak = max(p95(self.cores), 0.001)

    def in_week(self, week: int) -> Curve:
        start = week % bitbrains.WEEKS * WEEK
        return self.cores[start:start + WEEK]


@dataclasses.dataclass(frozen=True)
class Week:
    """By step: the cores used, the share of time spent waiting for CPU, and the restarts."""
    usage: Curve
    waiting: Curve
    restarts: Curve


def quiet_node(load: Load, week: int, _request: float) -> Week:
    demand = load.in_week(week)
    return Week(demand, [QUIET_WAITING * min(cores, 1) for cores in demand], [0.0] * WEEK)


def full_node(load: Load, week: int, request: float) -> Week:
    """The container waits for the share of its demand that is not served. That work is lost."""
    result = quiet_node(load, week, request)

    for step, demand in enumerate(load.in_week(week)):
        if demand > request:
            served = request + SERVED_EXCESS * (demand - request)
            result.usage[step] = served
            result.waiting[step] += (1 - result.waiting[step]) * (1 - served / demand)

    return result


def pressure_at_any_request(load: Load, week: int, request: float) -> Week:
    """The container's own threads wait for each other."""
    quiet = quiet_node(load, week, request)
    waiting = [IDLE_WAITING + (PEAK_WAITING - IDLE_WAITING) * min(cores / load.usual_peak, 1) for cores in quiet.usage]
    return dataclasses.replace(quiet, waiting=waiting)


def unrelated_restarts(load: Load, week: int, request: float) -> Week:
    """Once in each quarter, the container exits twice, as a controller does that loses its lease."""
    result = quiet_node(load, week, request)
    quarter, week_of_quarter = divmod(week, QUARTER_WEEKS)
    rng = random.Random(f"{load.name} {quarter}")

    if rng.randrange(QUARTER_WEEKS) == week_of_quarter:
        first = rng.randrange(WEEK - RESTARTS_APART)
        result.restarts[first] = result.restarts[first + RESTARTS_APART] = 1

    return result
