#!/usr/bin/env python3
"""Measures which harmful resource changes a rollout stops. See docs/internals/detection.md."""

import argparse
import asyncio
import fnmatch
import functools
import os
import pathlib
import signal
import sys

import neighbor
import replay
import report
import victoria
from cases import CASES, REFERENCES, SAMPLE
from environment import Environment, load_results, run_concurrently
from methods import METHODS, first_measurement, needs_confirmation

PARTS = [*METHODS, "victoria", "record", "replay", "neighbor", "report"]
VARIABLES = """environment variables:
  KAPR_KUBE_DIR       directory of the `cluster` script
  KAPR_TEST_CLUSTER   use a running cluster of benches/detection/cluster
  KAPR_BENCH_BINARY   the binary to test (default: a release build)
  KAPR_BENCH_VICTORIA the victoria-metrics executable (default: from PATH)
  KAPR_BENCH_RESULTS  cached results and metrics (default: target/detection)"""


def parse_arguments():
    parser = argparse.ArgumentParser(prog="benches/run detection", description=__doc__, epilog=VARIABLES,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"{', '.join(PARTS)} (default: all but neighbor, which runs alone)")
    parser.add_argument("--case", action="append", metavar="GLOB", help="run only these cases; may be repeated")
    parser.add_argument("--sample", action="store_true", help="run only every third case, and the single replicas")
    parser.add_argument("--rerun", action="store_true", help="replace cached results")
    parser.add_argument("--parallel", type=int, default=10, help="cases to run at once (default: 10)")
    parser.add_argument("--minutes", type=int, default=21, help="length of the recording (default: 21)")
    arguments = parser.parse_args()
    for part in set(arguments.parts) - set(PARTS):
        parser.error(f"unknown part {part}; choose from {', '.join(PARTS)}")
    if "neighbor" in arguments.parts and set(arguments.parts) - {"neighbor", "report"}:
        parser.error("neighbor needs a cluster of its own; run the other parts separately")
    return arguments


async def run_method(environment, method, arguments):
    """Runs the selected cases that have no cached result. Returns whether all of them produced one."""
    cases = [case for case in (REFERENCES + CASES if method == "truth" else CASES)
             if any(fnmatch.fnmatch(case.name, pattern) for pattern in arguments.case or ["*"])]
    if arguments.sample:
        cases = [case for case in cases if case in SAMPLE + REFERENCES]
    parallel = arguments.parallel
    if method == "confirm":
        truth = load_results(environment.results, "truth")
        cases = [case for case in cases if {case.name, case.reference().name} <= truth.keys()
                 and needs_confirmation(first_measurement(truth, case))]
        parallel = max(1, parallel // 2)  # Each runs two workloads.
    cases.reverse()  # The generous changes take longest.
    cases.sort(key=lambda case: -case.workload.observation_seconds)
    jobs = [functools.partial(environment.run_cached, method, case.name, case.values, arguments.rerun, METHODS[method], case)
            for case in cases]
    return all(await run_concurrently(parallel, jobs))


async def run_on_cluster(parts, results, arguments):
    # Cancellation deletes the namespaces, which stops the pods.
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel)
    environment = Environment(results, os.environ["KAPR_BENCH_BINARY"])
    environment.join_node_cgroup()
    watcher = asyncio.create_task(environment.watch_pods())
    complete = True
    for part in parts:
        if part == "record":
            await replay.record(environment, arguments.minutes, arguments.rerun)
        elif part == "replay":
            complete &= await replay.replay(environment, arguments.rerun)
        elif part == "victoria":
            complete &= await victoria.run(environment, arguments.rerun)
        elif part == "neighbor":
            complete &= await neighbor.run(environment, arguments.rerun)
        else:
            complete &= await run_method(environment, part, arguments)
    watcher.cancel()
    await asyncio.wait([watcher])
    return complete


def main():
    arguments = parse_arguments()
    parts = arguments.parts or [part for part in PARTS if part != "neighbor"]
    results = pathlib.Path(os.environ["KAPR_BENCH_RESULTS"]).resolve()
    cluster_parts = [part for part in parts if part != "report"]
    try:
        complete = not cluster_parts or asyncio.run(run_on_cluster(cluster_parts, results, arguments))
    except (KeyboardInterrupt, asyncio.CancelledError):
        sys.exit("interrupted; run the same command without --rerun to continue")
    if "report" in parts:
        report.print_report(results)
    sys.exit(0 if complete else 1)


main()
