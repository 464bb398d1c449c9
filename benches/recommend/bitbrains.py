"""Reads the `rnd` trace of GWA-T-12 by Bitbrains. See benches/README.md for the credit."""

import dataclasses
import itertools
import math
import pathlib
import random
import sys
from collections.abc import Iterator
from typing import Optional

import tsdb
from profiles import MIB

MONTHS = "2013-7", "2013-8", "2013-9"
START_SECONDS = 1372629900
STEP_SECONDS = 300
DAY = 86400 // STEP_SECONDS
WEEK = 7 * DAY
WEEKS = 13
MIN_COVERAGE = 0.9
MAX_FILLED_GAP = 3600 // STEP_SECONDS


@dataclasses.dataclass(frozen=True)
class Size:
    """Cores and bytes."""
    cpu: float
    memory: float


@dataclasses.dataclass
class Machine:
    name: str
    provisioned: Size
    usage: list[Optional[Size]]
    """By step; None in a gap."""

    def during(self, resource: str, start: int, end: int) -> list[float]:
        return [getattr(size, resource) for size in self.usage[max(start, 0):end] if size]

    def chunks(self) -> dict[str, list[tsdb.Chunk]]:
        """The samples of cAdvisor's metrics. Each step has those of its end."""
        cpu, memory = [], []
        total = 0.0
        for is_gap, group in itertools.groupby(range(len(self.usage)), lambda step: self.usage[step] is None):
            if is_gap:
                continue
            steps = list(group)
            last_ms = seconds_at(steps[-1] + 1) * 1000
            # With two samples in each step, rate() returns the trace's value.
            halves = (round(self.usage[step].cpu * STEP_SECONDS / 2 * 1024) / 1024 for step in steps for _ in range(2))
            counter = list(itertools.accumulate(halves, initial=total))[1:]
            total = counter[-1]
            cpu += tsdb.encode_series(last_ms, STEP_SECONDS * 500, counter)
            memory += tsdb.encode_series(last_ms, STEP_SECONDS * 1000, [self.usage[step].memory for step in steps])
        return {"container_cpu_usage_seconds_total": cpu, "container_memory_working_set_bytes": memory}


def seconds_at(step: int) -> int:
    return START_SECONDS + step * STEP_SECONDS


def rows(directory: pathlib.Path, name: str) -> Iterator[list[float]]:
    for month in MONTHS:
        with (directory / month / f"{name}.csv").open() as lines:
            for line in itertools.islice(lines, 1, None):
                yield [float(field) for field in line.split(";", 7)[:7]]


def read(directory: pathlib.Path, name: str, sized_at: int) -> Optional[Machine]:
    """The machine with its size before the step `sized_at`, or None if it has too few samples."""
    usage: list[Optional[Size]] = [None] * (WEEKS * WEEK)
    provisioned = None
    for seconds, cores, _, _, cpu_percent, provisioned_kib, used_kib in rows(directory, name):
        # The header says milliseconds, but the times are in seconds.
        step = round((seconds - START_SECONDS) / STEP_SECONDS)
        is_powered_on = cores > 0 and provisioned_kib > 0
        if is_powered_on and 0 <= step < len(usage):
            usage[step] = Size(cores * cpu_percent / 100, round(used_kib) * 1024)
            if step < sized_at:
                provisioned = Size(cores, math.ceil(provisioned_kib / 1024) * MIB)
    measured = [step for step, size in enumerate(usage) if size]
    if not provisioned or len(measured) < len(usage) * MIN_COVERAGE:
        return None
    # Some machines report no memory usage, and kapr would skip them in every round.
    if sum(usage[step].memory > 0 for step in measured) < len(measured) / 2:
        return None
    for before, after in zip(measured, measured[1:]):
        if after - before - 1 <= MAX_FILLED_GAP:
            usage[before:after] = [usage[before]] * (after - before)
    return Machine(name, provisioned, usage)


def draw(directory: pathlib.Path, count: int, seed: int, sized_at: int) -> list[Machine]:
    """Odd and even seeds draw from different halves of the machines."""
    names = sorted(path.stem for path in (directory / MONTHS[0]).glob("*.csv"))
    random.Random(0).shuffle(names)
    half = names[seed % 2::2]
    random.Random(seed).shuffle(half)
    machines = list(itertools.islice(filter(None, (read(directory, name, sized_at) for name in half)), count))
    if len(machines) < count:
        sys.exit(f"{directory} has only {len(machines)} usable machines for this seed; its folders must be {', '.join(MONTHS)}")
    return machines
