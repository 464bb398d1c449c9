"""`benches/run backtest`: runs `recommend` and `rollout` on the Bitbrains trace, moves on a week, and repeats.

See benches/README.md for the method and the credit."""

import argparse
import concurrent.futures
import dataclasses
import json
import pathlib
import re
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Iterator

import bitbrains
import harness
import sandbox
import tsdb
import weekly
from bitbrains import DAY, Machine
from sandbox import Sandbox
from weekly import Timeline

FLAGS_BY_NAMESPACE = {"default-flags": [], "lower-limits": ["--lower-limits"]}
# The memory request as a share of the limit.
SHAPES = {"equal": 1, "below": 0.5}
HISTORY_DAYS = 14
ROLLOUT = "rollout", "-f", "-", "--steps=100%", "--pause=0s", "--min-ready=0s", "--persist=adopt", "--parallel=32", "--yes"
SKIPPED = re.compile(r"^skipped .*\n(?: .*\n)*", re.MULTILINE)


@dataclasses.dataclass
class Workload:
    namespace: str
    shape: str
    timeline: Timeline

    @property
    def name(self) -> str:
        return f"{self.shape}-{self.timeline.machine.name}"


def provision(machine: Machine, shape: str) -> Timeline:
    size = machine.provisioned
    return Timeline(machine, [{weekly.CPU_REQUEST: size.cpu, weekly.MEMORY_REQUEST: size.memory * SHAPES[shape],
                               weekly.MEMORY_LIMIT: size.memory}])


def nodes() -> Iterator[dict]:
    """Any value fits on them."""
    capacity = {"cpu": "10000", "memory": "100Ti", "pods": "1000"}
    for number in range(8):
        yield {"apiVersion": "v1", "kind": "Node", "metadata": {"name": f"fleet-{number}", "labels": {"type": "fleet"}},
               "status": {"capacity": capacity, "allocatable": capacity, "conditions": [{"type": "Ready", "status": "True"}]}}


def manifests(workloads: list[Workload]) -> Iterator[dict]:
    yield from nodes()
    for namespace in FLAGS_BY_NAMESPACE:
        yield {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}
    for workload in workloads:
        values = workload.timeline.values[0]
        resources = {"requests": {"cpu": f"{values[weekly.CPU_REQUEST]:g}", "memory": f"{values[weekly.MEMORY_REQUEST]:.0f}"},
                     "limits": {"memory": f"{values[weekly.MEMORY_LIMIT]:.0f}"}}
        yield harness.deployment(workload.namespace, workload.name, resources, replicas=1)


def pods(cluster: Sandbox, workloads: list[Workload]) -> list[dict]:
    """The pod of each workload."""
    found = {(pod["metadata"]["namespace"], pod["metadata"]["labels"].get("app")): pod for pod in cluster.items("/api/v1/pods")}
    return [found[workload.namespace, workload.name] for workload in workloads]


def back_fill(blocks: pathlib.Path, workloads: list[Workload], pod_names: list[str]) -> None:
    """Writes the whole trace. The workloads of one machine share its chunks."""
    machines = {workload.timeline.machine.name: workload.timeline.machine for workload in workloads}
    metrics = {name: machine.chunks() for name, machine in machines.items()}
    series = []
    for workload, pod in zip(workloads, pod_names):
        labels = {"namespace": workload.namespace, "pod": pod, "container": "app", "job": "kubelet", "image": "example.com/app:1"}
        series += [({"__name__": metric, **labels}, chunks) for metric, chunks in metrics[workload.timeline.machine.name].items()]
    tsdb.write(blocks, series)


def retain(blocks: pathlib.Path, directory: str, start: int, end: int) -> None:
    """Copies the blocks that have data between these times. Prometheus also deletes only whole blocks."""
    for block in blocks.iterdir():
        meta = json.loads((block / "meta.json").read_text())
        if meta["maxTime"] > start * 1000 and meta["minTime"] <= end * 1000:
            shutil.copytree(block, pathlib.Path(directory, block.name))


def recommend(cluster: Sandbox, namespaces: set[str], blocks: pathlib.Path, now: int, retention_days: int) -> dict[str, str]:
    """The recommendation file of each namespace."""
    # With a stopped clock, the values do not depend on the speed of this machine.
    cluster.stop_clock_at(now)
    with tempfile.TemporaryDirectory() as retained:
        retain(blocks, retained, now - retention_days * 86400, now)
        with harness.prometheus(retained) as server, concurrent.futures.ThreadPoolExecutor() as pool:
            command = "recommend", f"--prometheus-url={server.url}", "-o=yaml"
            runs = {namespace: pool.submit(cluster.kapr, *command, "-n", namespace, *FLAGS_BY_NAMESPACE[namespace]) for namespace in namespaces}
            results = {namespace: run.result() for namespace, run in runs.items()}
    for result in results.values():
        # A skipped workload does not change, which must not pass for a settled one.
        sys.stderr.writelines(SKIPPED.findall(result.stderr))
    return {namespace: result.stdout for namespace, result in results.items()}


def roll_out(cluster: Sandbox, files: dict[str, str], now: int) -> None:
    cluster.run_clock_from(now + 60)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        runs = [pool.submit(cluster.kapr, *ROLLOUT, "-n", namespace, stdin=file)
                for namespace, file in files.items() if file.strip()]
        for run in runs:
            run.result()


def observe(cluster: Sandbox, workloads: list[Workload], pod_names: list[str]) -> None:
    """Adds the values of the running pods to the timelines."""
    for workload, pod, name in zip(workloads, pods(cluster, workloads), pod_names):
        if pod["metadata"]["name"] != name:
            sys.exit(f"the pod {name} was replaced, and its successor has no history")
        workload.timeline.values.append(harness.values(pod["spec"]["containers"][0]["resources"]))


def run_loop(workloads: list[Workload], rounds: int, retention_days: int) -> None:
    with tempfile.TemporaryDirectory() as directory:
        with sandbox.start(pathlib.Path(directory), list(manifests(workloads)), bitbrains.START_SECONDS) as cluster:
            pod_names = [pod["metadata"]["name"] for pod in pods(cluster, workloads)]
            blocks = pathlib.Path(directory, "blocks")
            back_fill(blocks, workloads, pod_names)
            for number in range(1, rounds + 1):
                now = bitbrains.seconds_at(weekly.step_of(number))
                started = time.monotonic()
                files = recommend(cluster, {workload.namespace for workload in workloads}, blocks, now, retention_days)
                recommended = time.monotonic()
                roll_out(cluster, files, now)
                observe(cluster, workloads, pod_names)
                changed = sum(workload.timeline.is_changed(number) for workload in workloads)
                print(f"round {number}: {changed} of {len(workloads)} workloads changed (recommend {recommended - started:.0f} s, "
                      f"rollout {time.monotonic() - recommended:.0f} s)", file=sys.stderr)


def krr_timeline(machine: Machine, rounds: int, retention_days: int) -> Timeline:
    timeline = provision(machine, "equal")
    for end in map(weekly.step_of, range(1, rounds + 1)):
        timeline.values.append(weekly.krr_formula(machine, end - min(retention_days, HISTORY_DAYS) * DAY, end))
    return timeline


def main() -> None:
    all_rounds = bitbrains.WEEKS - weekly.FIRST_WEEK
    parser = argparse.ArgumentParser(prog="benches/run backtest", description=__doc__)
    parser.add_argument("trace", type=pathlib.Path, metavar="DIR", help="the trace's folder rnd, which has a folder for each month")
    parser.add_argument("--seed", type=int, default=1, help="picks the machines; an odd and an even seed share none (default: 1)")
    parser.add_argument("--machines", type=int, default=30, help="default: 30")
    parser.add_argument("--rounds", type=int, default=all_rounds, choices=range(1, all_rounds + 1), metavar="N", help=f"default: {all_rounds}")
    parser.add_argument("--retention", type=int, default=10, metavar="DAYS", help="of Prometheus (default: 10)")
    parser.add_argument("--values", type=pathlib.Path, metavar="FILE", help="write each workload's values in each week as JSON")
    parser.add_argument("--default-flags-only", action="store_true", help="leave out the rows with --lower-limits, and half of the work")
    arguments = parser.parse_args()
    if arguments.machines < 1 or arguments.retention < 2:
        parser.error("--machines must be at least 1, and --retention at least 2")
    # Stop the servers and remove their files when terminated.
    signal.signal(signal.SIGTERM, lambda number, _frame: sys.exit(128 + number))
    machines = bitbrains.draw(arguments.trace, arguments.machines, arguments.seed, weekly.step_of(1))
    namespaces = ["default-flags"] if arguments.default_flags_only else list(FLAGS_BY_NAMESPACE)
    workloads = [Workload(namespace, shape, provision(machine, shape))
                 for namespace in namespaces for shape in SHAPES for machine in machines]
    run_loop(workloads, arguments.rounds, arguments.retention)
    if arguments.values:
        arguments.values.write_text(json.dumps({f"{each.namespace}/{each.name}": each.timeline.values for each in workloads}))
    print(f"{len(machines)} machines of seed {arguments.seed}, {arguments.rounds} rounds, a retention of {arguments.retention} days\n")
    print(weekly.HEADER)
    for namespace in namespaces:
        flags = FLAGS_BY_NAMESPACE[namespace]
        for shape in SHAPES:
            timelines = [each.timeline for each in workloads if each.namespace == namespace and each.shape == shape]
            print(weekly.row(", ".join([shape, *(f"`{flag}`" for flag in flags)]), timelines))
    print(weekly.row("KRR's formula", [krr_timeline(machine, arguments.rounds, arguments.retention) for machine in machines]))


if __name__ == "__main__":
    main()
