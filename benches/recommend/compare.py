"""`benches/run recommend`: kapr and KRR on the same synthetic history, before the cuts and a week after them.

Without KAPR_BENCH_KRR, only kapr runs. See benches/README.md."""

import argparse
import dataclasses
import functools
import json
import os
import pathlib
import shutil
import statistics
import time
from collections.abc import Callable, Iterator
from typing import Any

import cost
import followup
import future
import harness
import profiles
import synthetic
import tsdb

WEEK_SECONDS = 7 * 86400
# The period ends this long after a full hour, which is no multiple of a query's step.
END_SECONDS = 1043
HEADINGS = ("week", "tool", "million samples read", "MB transferred", "CPU s", "server CPU s", "duration s", "queries",
            "failed", "heap MB", "server heap MB", "peaks covered")


@dataclasses.dataclass
class Week:
    number: int
    namespace: str
    blocks: pathlib.Path
    end: int
    memory_peaks: dict[str, int]
    autoscaled: list[str]


@dataclasses.dataclass
class Run:
    measurement: cost.Measurement
    # By workload and key.
    values: dict[str, dict[str, float]]
    peaks_covered: int


Tool = Callable[[Week], Run]


def manifests(namespace: str, workloads: int) -> Iterator[dict[str, Any]]:
    for number in range(workloads):
        name = synthetic.workload_name(number)
        yield harness.deployment(namespace, name, synthetic.resources(number), profiles.REPLICAS)
        if synthetic.has_hpa(number):
            yield harness.cpu_autoscaler(namespace, name, profiles.REPLICAS, utilization=0.8)

    for name in synthetic.cron_job_names(workloads):
        yield harness.cron_job(namespace, name, synthetic.RESOURCES)


def prepare_week(number: int, namespace: str, workloads: int) -> Week:
    """Both weeks have the same usage, so that their costs differ only by the cuts."""
    next_hour = (int(time.time()) // 3600 + 1) * 3600
    end = next_hour + END_SECONDS + (number - 1) * WEEK_SECONDS
    history = synthetic.History(namespace, workloads, end, harness.running_pods(namespace))

    blocks = harness.data_directory() / f"recommend-{workloads}-week-{number}"
    shutil.rmtree(blocks, ignore_errors=True)
    print(f"\n{workloads} workloads, week {number}: {tsdb.write(blocks, history.series()):,} samples", flush=True)

    autoscaled = [synthetic.workload_name(each) for each in range(workloads) if synthetic.has_hpa(each)]
    return Week(number=number, namespace=namespace, blocks=blocks, end=end, memory_peaks=history.peaks, autoscaled=autoscaled)


def apply_cuts(namespace: str, run: Run) -> None:
    """Rolls out what kapr has recommended for the Deployments."""
    changes = {workload["workload"]["name"]: container["recommended"]
               for workload in json.loads(run.measurement.output)["workloads"] if workload["workload"]["kind"] == "Deployment"
               for container in workload["containers"] if harness.values(container["recommended"])}
    print(f"\nresized {len(followup.roll_out(namespace, changes))} Deployments", flush=True)


def count_covered(week: Week, values: dict[str, dict[str, float]], key: str) -> int:
    return sum(values.get(name, {}).get(key, 0) >= peak for name, peak in week.memory_peaks.items())


def run_kapr(binary: str, week: Week) -> Run:
    with future.at(week.end, is_frozen=True) as clock:
        measurement = cost.measure(clock, [binary, "recommend", "-n", week.namespace, "-o=json"], week.blocks, week.end)

    values = harness.kapr_values(measurement.output)
    # kapr keeps the limits, so its measured peak counts.
    return Run(measurement, values, count_covered(week, values, "peak"))


def run_krr(week: Week) -> Run:
    """Without --allow-hpa, KRR sends the same queries, but gives no values for a workload with an HPA."""
    measurement = cost.measure([], [*harness.krr_command(week.namespace), "--allow-hpa"], week.blocks, week.end)
    values = harness.krr_values(measurement.output)
    return Run(measurement, values, count_covered(week, values, "limits.memory"))


def median_cost(runs: list[Run]) -> cost.Cost:
    columns = zip(*(dataclasses.astuple(run.measurement.cost) for run in runs))
    return cost.Cost(*map(statistics.median, columns))


def print_headings() -> None:
    print("|", " | ".join(HEADINGS), "|\n|--:|---" + "|--:" * (len(HEADINGS) - 2) + "|")


def print_row(week: Week, label: str, runs: list[Run]) -> None:
    used = median_cost(runs)
    fractions = used.million_samples, used.transferred_mb, used.cpu_seconds, used.server_cpu_seconds, used.seconds
    counts = used.queries, used.failed_queries, used.heap_mb, used.server_heap_mb
    covered = min(run.peaks_covered for run in runs)
    print(f"| {week.number} | {label} |", *(f"{value:.1f} |" for value in fractions), *(f"{value:.0f} |" for value in counts),
          f"{covered} of {len(week.memory_peaks)} |", flush=True)


def print_goal(name: str, value: float, at_most: float) -> None:
    print(f"{name}: {value:.3g} (goal {at_most}: {'met' if value <= at_most else 'MISSED'})")


def print_goals(week: Week, runs: dict[str, list[Run]]) -> None:
    print()
    if "KRR" in runs:
        kapr, krr = median_cost(runs["kapr"]), median_cost(runs["KRR"])
        print_goal("CPU time of both sides, against KRR's", kapr.total_cpu_seconds / krr.total_cpu_seconds, 0.35)
        print_goal("samples read, against KRR's", kapr.million_samples / krr.million_samples, 1.5)

    print_goal("heap MB", max(run.measurement.cost.heap_mb for run in runs["kapr"]), 60)
    print_goal("peaks missed", len(week.memory_peaks) - min(run.peaks_covered for run in runs["kapr"]), 0)


def format_value(values: dict[str, float], key: str) -> str:
    if key not in values:
        return "none"
    return f"{values[key] * 1000:.0f}m" if key.endswith("cpu") else f"{values[key] / profiles.MIB:.10g}Mi"


def print_differences(week: Week, baseline: Run, kapr: Run) -> None:
    rows = []
    for name in sorted(week.memory_peaks):
        old, new = baseline.values.get(name, {}), kapr.values.get(name, {})
        has_hpa = "yes" if name in week.autoscaled else "no"
        rows += [f"| {name} | {key} | {format_value(old, key)} | {format_value(new, key)} | {has_hpa} |"
                 for key in sorted(old.keys() | new.keys()) if old.get(key) != new.get(key)]

    print(f"\nvalues that differ from the baseline's: {len(rows)}")
    if rows:
        print("| workload | key | old | new | HPA |", "|---|---|--:|--:|---|", *rows, sep="\n")


def compare_week(week: Week, tools: dict[str, Tool], rounds: int) -> dict[str, list[Run]]:
    print_headings()
    runs: dict[str, list[Run]] = {label: [] for label in tools}
    for _ in range(rounds):
        for label, tool in tools.items():
            runs[label].append(tool(week))
            print_row(week, label, runs[label][-1:])

    if rounds > 1:
        for label, results in runs.items():
            print_row(week, f"{label}, median", results)

    print_goals(week, runs)
    if "baseline" in runs:
        print_differences(week, runs["baseline"][-1], runs["kapr"][-1])
    return runs


def compare(workloads: int, tools: dict[str, Tool], rounds: int) -> None:
    # A cluster that is used again has the records of the last time.
    namespace = f"recommend-{int(time.time())}"
    harness.create(namespace, list(manifests(namespace, workloads)))
    runs = compare_week(prepare_week(1, namespace, workloads), tools, rounds)

    apply_cuts(namespace, runs["kapr"][-1])
    compare_week(prepare_week(2, namespace, workloads), tools, rounds)


def main() -> None:
    parser = argparse.ArgumentParser(prog="benches/run recommend", description=__doc__)
    parser.add_argument("workloads", nargs="*", type=int, default=[60, 500], help="default: 60 500")
    parser.add_argument("--rounds", type=int, default=3, help="default: 3")
    parser.add_argument("--baseline", metavar="BINARY", help="another kapr to run in each round; lists the values that differ")
    arguments = parser.parse_args()

    tools: dict[str, Tool] = {"kapr": functools.partial(run_kapr, harness.required_env("KAPR_BENCH_BINARY"))}
    if arguments.baseline:
        tools["baseline"] = functools.partial(run_kapr, arguments.baseline)
    if os.environ.get("KAPR_BENCH_KRR"):
        tools["KRR"] = run_krr
    else:
        print("KAPR_BENCH_KRR is not set: skipping KRR, and the goals for CPU time and samples")

    for workloads in arguments.workloads:
        compare(workloads, tools, arguments.rounds)


if __name__ == "__main__":
    main()
