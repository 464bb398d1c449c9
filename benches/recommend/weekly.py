"""The figures of the back-test, from the values that each workload had in each week."""

import dataclasses
import math
import statistics

from bitbrains import WEEK, Machine

Values = dict[str, float]

FIRST_WEEK = 2
MONTH_WEEKS = 4
CPU_REQUEST = "requests.cpu"
MEMORY_REQUEST = "requests.memory"
MEMORY_LIMIT = "limits.memory"
KEYS_OF_RESOURCES = (CPU_REQUEST,), (MEMORY_REQUEST, MEMORY_LIMIT)
HEADER = ("| | change in a week | cuts raised again | time above CPU request | time above memory request | CPU requests freed "
          "| memory requests freed | exceeded a limit that was set | of these, a lowered one |\n|---" + "|--:" * 8 + "|")


def step_of(round_number: int) -> int:
    """When a round takes place. The first has the number 1."""
    return (FIRST_WEEK + round_number - 1) * WEEK


@dataclasses.dataclass
class Timeline:
    machine: Machine
    values: list[Values]
    """As provisioned, and then after each round."""

    def rounds(self) -> range:
        return range(1, len(self.values))

    def usage_after(self, number: int, key: str) -> list[float]:
        return self.machine.during(key.split(".")[1], step_of(number), step_of(number + 1))

    def change(self, number: int, key: str) -> float:
        return self.values[number][key] - self.values[number - 1][key]

    def is_changed(self, number: int) -> bool:
        return self.values[number] != self.values[number - 1]

    def cuts_raised_again(self, number: int) -> int:
        """A memory request and its limit count as one."""
        month = range(number + 1, number + 1 + MONTH_WEEKS)
        return sum(any(self.change(number, key) < 0 and self.change(later, key) > 0 for key in keys for later in month)
                   for keys in KEYS_OF_RESOURCES)

    def share_above(self, key: str) -> float:
        is_above = [usage > self.values[number][key] for number in self.rounds() for usage in self.usage_after(number, key)]
        return sum(is_above) / len(is_above)

    def exceeded_limits(self) -> list[float]:
        """The memory limits that a round had set, and that usage then exceeded."""
        exceeded = []
        is_set = False
        for number in self.rounds():
            is_set = is_set or self.change(number, MEMORY_LIMIT) != 0
            limit = self.values[number][MEMORY_LIMIT]
            if is_set and max(self.usage_after(number, MEMORY_LIMIT), default=0) > limit:
                exceeded.append(limit)
        return exceeded


def krr_formula(machine: Machine, start: int, end: int) -> Values:
    """KRR's `simple` strategy: p95 of CPU without a margin, and peak memory + 15 % as request and limit."""
    cores = sorted(machine.during("cpu", start, end))
    millicores = math.ceil(cores[math.ceil(len(cores) * 0.95) - 1] * 1000)
    mebibytes = math.ceil(max(machine.during("memory", start, end)) * 1.15 / (1 << 20))
    memory = max(mebibytes, 100) << 20
    return {CPU_REQUEST: max(millicores, 10) / 1000, MEMORY_REQUEST: memory, MEMORY_LIMIT: memory}


def freed(timelines: list[Timeline], key: str) -> float:
    requested = sum(statistics.fmean(values[key] for values in timeline.values[1:]) for timeline in timelines)
    return 1 - requested / sum(timeline.values[0][key] for timeline in timelines)


def per_hundred(counts: list[int], unit: str = "") -> str:
    return f"{statistics.fmean(counts) * 100:.1f}{unit}" if counts else "-"


def row(label: str, timelines: list[Timeline]) -> str:
    later_rounds = timelines[0].rounds()[1:]
    changes = [timeline.is_changed(number) for timeline in timelines for number in later_rounds]
    # Only a round with a whole month after it can be judged.
    cuts = [timeline.cuts_raised_again(number) for timeline in timelines for number in later_rounds[:-MONTH_WEEKS]]
    above = [statistics.fmean(timeline.share_above(key) for timeline in timelines) for key in (CPU_REQUEST, MEMORY_REQUEST)]
    savings = [freed(timelines, key) for key in (CPU_REQUEST, MEMORY_REQUEST)]
    exceeded = [timeline for timeline in timelines if timeline.exceeded_limits()]
    lowered = [timeline for timeline in exceeded if min(timeline.exceeded_limits()) < timeline.values[0][MEMORY_LIMIT]]
    cells = [label, per_hundred(changes, " %"), per_hundred(cuts), *(f"{share * 100:.1f} %" for share in above + savings),
             str(len(exceeded)), str(len(lowered))]
    return f"| {' | '.join(cells)} |"
