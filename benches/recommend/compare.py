"""`benches/run recommend`: kapr and KRR on the same synthetic history. See docs/internals/recommend-benchmarks.md."""

import argparse
import functools
import os
import shutil
import statistics
import time
from typing import Optional

import harness
import synthetic
import tsdb

TOOLS = {"kapr": harness.run_kapr, "KRR": harness.run_krr}
COLUMNS = {"wall": "wall s", "cpu": "CPU s", "queries": "queries", "mb": "peak MB", "covered": "peaks covered",
           "server_cpu": "server CPU s", "server_mb": "server peak MB", "server_heap_mb": "server heap MB",
           "load": "load average"}


def prepare_history(namespace, workloads):
    """Returns the block directory and the memory peaks."""
    blocks = harness.data_directory() / namespace
    shutil.rmtree(blocks, ignore_errors=True)
    history = synthetic.History(namespace, workloads, time.time(), harness.running_pods(namespace))
    print(f"wrote {tsdb.write(blocks, history.series()):,} samples to {blocks}", flush=True)
    return blocks, history.peaks


def run_once(tool, namespace, blocks, peaks):
    """Each run gets a new server, so that the server's peak memory belongs to one tool."""
    with harness.prometheus(blocks) as server:
        idle = server.usage()
        values, usage = tool(server.url, namespace)
        usage.update(server.usage())
    usage["server_cpu"] -= idle["server_cpu"]
    # kapr keeps these limits, so its measured peak counts.
    seen = {name: found.get("peak", found.get("limits.memory", 0)) for name, found in values.items()}
    usage["covered"] = sum(seen.get(name, 0) >= peak for name, peak in peaks.items())
    return {**usage, "values": values, "load": os.getloadavg()[0]}


def print_row(label, usage):
    cells = (f"{usage[key]:{len(title)}.{0 if key in ('queries', 'covered') else 1}f}" for key, title in COLUMNS.items())
    print(f"{label:14}", *cells, sep="  ", flush=True)


def cpu_time(usage: dict[str, float]) -> float:
    return usage["cpu"] + usage["server_cpu"]


def compare(workloads: int, rounds: int, baseline: Optional[str]) -> None:
    tools = {"baseline": functools.partial(harness.run_kapr, binary=baseline), **TOOLS} if baseline else TOOLS
    namespace = f"recommend-{workloads}"
    names = map(synthetic.workload_name, range(workloads))
    harness.create_deployments(namespace, dict.fromkeys(names, synthetic.RESOURCES), synthetic.REPLICAS)
    cron_jobs = synthetic.cron_job_names(workloads)
    harness.create(namespace, [harness.cron_job(namespace, name, synthetic.RESOURCES) for name in cron_jobs])
    blocks, peaks = prepare_history(namespace, workloads)
    print(f"{f'{workloads} workloads':14}", *COLUMNS.values(), sep="  ")
    runs = {tool: [] for tool in tools}
    for _ in range(rounds):
        for tool, results in runs.items():
            results.append(run_once(tools[tool], namespace, blocks, peaks))
            print_row(tool, results[-1])
    kapr, krr = ({key: statistics.median(run[key] for run in runs[tool]) for key in COLUMNS} for tool in TOOLS)
    print_row("kapr, median", kapr)
    print_row("KRR, median", krr)
    if baseline:
        # The period moves between the runs, which can move a value by a rounding step.
        old, new = (runs[tool][-1]["values"] for tool in ("baseline", "kapr"))
        print("workloads whose values differ from the baseline's:", sum(old.get(name) != new.get(name) for name in peaks))
    unmeasured = {f"unmeasured-{number:03}": synthetic.RESOURCES for number in range(workloads // 5)}
    harness.create_deployments(namespace, unmeasured, synthetic.REPLICAS)
    print_row(f"kapr, +{len(unmeasured)}", run_once(harness.run_kapr, namespace, blocks, peaks))
    harness.kubectl("delete", "deployments", "-n", namespace, *unmeasured)
    for name, value, goal in (("time against KRR's", kapr["wall"] / krr["wall"], 0.25),
                              ("CPU time against KRR's, with the server's", cpu_time(kapr) / cpu_time(krr), 0.25),
                              ("queries against KRR's", kapr["queries"] / krr["queries"], 0.1),
                              ("peak MB", max(run["mb"] for run in runs["kapr"]), 60),
                              ("peaks missed", len(peaks) - min(run["covered"] for run in runs["kapr"]), 0)):
        print(f"{name}: {value:.3g} (goal {goal}: {'met' if value <= goal else 'MISSED'})")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="benches/run recommend", description=__doc__)
    parser.add_argument("workloads", nargs="*", type=int, default=[50, 500])
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--baseline", metavar="BINARY", help="another kapr to run in each round")
    arguments = parser.parse_args()
    for size in arguments.workloads:
        compare(size, arguments.rounds, arguments.baseline)
