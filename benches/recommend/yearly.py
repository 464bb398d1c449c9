"""The goals and figures of the year's back-test, from the CPU request that each workload had in each week."""

import dataclasses
import statistics
from collections.abc import Callable

import symptoms
from symptoms import HOUR, Load, Week

SHORT_FACTOR = 1.5
SHORT_HOURS = 2
HEADER = "| environment | CPU waste freed | goal | short weeks | goal | change in a week |\n|---" + "|--:" * 5 + "|"


@dataclasses.dataclass(frozen=True)
class Environment:
    """Its goals are percentages."""
    label: str
    simulate: Callable[[Load, int, float], Week]
    min_freed: int
    max_short: int = 100


ENVIRONMENTS = {
    "quiet": Environment("quiet nodes", symptoms.quiet_node, min_freed=80),
    "full": Environment("full nodes", symptoms.full_node, min_freed=60, max_short=4),
    "pressure": Environment("pressure at any request", symptoms.pressure_at_any_request, min_freed=70),
    "restarts": Environment("two unrelated restarts in a quarter", symptoms.unrelated_restarts, min_freed=80),
}


@dataclasses.dataclass(frozen=True)
class Outcome:
    """One workload in the week after a round. Amounts are in cores."""
    provisioned: float
    previous: float
    request: float
    p95_demand: float
    short_hours: float

    def __str__(self) -> str:
        change = "stays" if self.request == self.previous else f"{self.previous * 1000:.0f}m ->"
        return (f"{change} {self.request * 1000:.0f}m; then p95 demand {self.p95_demand * 1000:.0f}m, "
                f"{self.short_hours:.1f} h above {SHORT_FACTOR} x the request{' SHORT' if self.is_short else ''}")

    @property
    def is_short(self) -> bool:
        return self.short_hours >= SHORT_HOURS


def judge(load: Load, week: int, previous: float, request: float) -> Outcome:
    demand = load.in_week(week)
    short_steps = sum(cores > SHORT_FACTOR * request for cores in demand)
    return Outcome(load.provisioned, previous, request, symptoms.p95(demand), short_steps / HOUR)


def cell(percent: float, is_met: bool = True) -> str:
    return f"{percent:.1f} %" + ("" if is_met else " **missed**")


def print_row(environment: Environment, outcomes: list[Outcome]) -> int:
    """Returns the number of missed goals."""
    waste = sum(max(each.provisioned - each.p95_demand, 0) for each in outcomes)
    freed = 100 * sum(each.provisioned - each.request for each in outcomes) / waste if waste else 100
    short = 100 * statistics.fmean(each.is_short for each in outcomes)
    changed = 100 * statistics.fmean(each.request != each.previous for each in outcomes)

    frees_enough = freed >= environment.min_freed
    is_rarely_short = short <= environment.max_short
    short_goal = f"at most {environment.max_short} %" if environment.max_short < 100 else ""
    print(f"| {environment.label} | {cell(freed, frees_enough)} | at least {environment.min_freed} % "
          f"| {cell(short, is_rarely_short)} | {short_goal} | {cell(changed)} |")

    return [frees_enough, is_rarely_short].count(False)
