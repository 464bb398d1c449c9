"""`benches/run year`: a year of weekly `recommend` and `rollout` on the Bitbrains trace, with modelled symptoms.

See benches/README.md for the method and the credit."""

import argparse
import dataclasses
import pathlib
import re
import signal
import sys
import tempfile
import time
from collections.abc import Iterator
from typing import Any

import backtest
import bitbrains
import harness
import tsdb
import weekly
import yearly
from scrapes import Scrapes
from symptoms import Load
from yearly import ENVIRONMENTS, Environment, Outcome

import sandbox
from sandbox import Sandbox

NAMESPACE = "year"
# It fits the constant working set, so only CPU changes.
MEMORY_REQUEST = "352Mi"


@dataclasses.dataclass
class Workload:
    name: str
    environment: Environment
    load: Load
    outcomes: list[Outcome] = dataclasses.field(default_factory=list)

    @property
    def request(self) -> float:
        return self.outcomes[-1].request if self.outcomes else self.load.provisioned


@dataclasses.dataclass
class Advice:
    """The output of `recommend -o yaml`."""
    file: str
    messages: str

    def reasons(self, name: str) -> Iterator[str]:
        """The comments in a workload's document, and the messages that name it."""
        mention = re.compile(rf"\b{re.escape(name)}\b")

        for document in filter(mention.search, self.file.split("\n---")):
            yield from (line.strip() for line in document.splitlines() if "#" in line)

        for message in filter(mention.search, re.split(r"\n(?=\S| +deployment/)", self.messages)):
            yield " ".join(message.split())


def manifests(workloads: list[Workload]) -> Iterator[dict[str, Any]]:
    yield from backtest.nodes()
    yield {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}}

    for workload in workloads:
        requests = {"cpu": f"{workload.request:g}", "memory": MEMORY_REQUEST}
        yield harness.deployment(NAMESPACE, workload.name, {"requests": requests}, replicas=1)


def pods_by_workload(cluster: Sandbox) -> dict[str, dict[str, Any]]:
    return {pod["metadata"]["labels"]["app"]: pod for pod in cluster.items(f"/api/v1/namespaces/{NAMESPACE}/pods")}


def pass_week(workloads: list[Workload], scrapes: dict[str, Scrapes], week: int) -> None:
    for workload in workloads:
        scrapes[workload.name].append(week, workload.environment.simulate(workload.load, week, workload.request))


def recommend(cluster: Sandbox, scrapes: dict[str, Scrapes], now: int) -> Advice:
    cluster.stop_clock_at(now)

    with tempfile.TemporaryDirectory() as blocks:
        tsdb.write(pathlib.Path(blocks), (series for each in scrapes.values() for series in each.series()))
        with harness.prometheus(blocks) as server:
            result = cluster.kapr("recommend", f"--prometheus-url={server.url}", "-o=yaml", "-n", NAMESPACE)

    # A skipped workload does not change, which must not pass for a settled one.
    sys.stderr.writelines(backtest.SKIPPED.findall(result.stderr))
    return Advice(result.stdout, result.stderr)


def observe(cluster: Sandbox, workloads: list[Workload], scrapes: dict[str, Scrapes], week: int) -> None:
    """Judges the requests of the running pods on the week that begins."""
    pods = pods_by_workload(cluster)

    for workload in workloads:
        pod = pods[workload.name]
        if pod["metadata"]["name"] != scrapes[workload.name].labels["pod"]:
            sys.exit(f"the pod of {workload.name} was replaced, and its successor has no history")

        request = harness.values(pod["spec"]["containers"][0]["resources"])[weekly.CPU_REQUEST]
        workload.outcomes.append(yearly.judge(workload.load, week, workload.request, request))


def run_rounds(cluster: Sandbox, workloads: list[Workload], rounds: int) -> Iterator[Advice]:
    """Yields each round's advice, once the workloads have its outcome."""
    scrapes = {name: Scrapes(NAMESPACE, pod["metadata"]["name"]) for name, pod in pods_by_workload(cluster).items()}
    for week in range(weekly.FIRST_WEEK):
        pass_week(workloads, scrapes, week)

    for number, week in enumerate(range(weekly.FIRST_WEEK, weekly.FIRST_WEEK + rounds), 1):
        now = bitbrains.seconds_at(weekly.step_of(number))
        started = time.monotonic()
        advice = recommend(cluster, scrapes, now)
        recommended = time.monotonic()
        backtest.roll_out(cluster, {NAMESPACE: advice.file}, now)
        print(f"round {number}: recommend {recommended - started:.1f} s, rollout {time.monotonic() - recommended:.1f} s", file=sys.stderr)

        observe(cluster, workloads, scrapes, week)
        pass_week(workloads, scrapes, week)
        yield advice


def dump_round(directory: pathlib.Path, workloads: list[Workload], advice: Advice) -> None:
    directory.mkdir(parents=True, exist_ok=True)

    for workload in workloads:
        with (directory / f"{workload.name}.txt").open("a", encoding="utf-8") as log:
            print(f"round {len(workload.outcomes)}: {workload.outcomes[-1]}", *advice.reasons(workload.name), sep="\n    ", file=log)


def parse_environments(text: str) -> list[str]:
    names = set(text.split(","))
    if not names <= set(ENVIRONMENTS):
        raise argparse.ArgumentTypeError(f"choose from {','.join(ENVIRONMENTS)}")
    return [name for name in ENVIRONMENTS if name in names]


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="benches/run year", description=__doc__)
    parser.add_argument("trace", type=pathlib.Path, metavar="DIR", help="the trace's folder rnd, which has a folder for each month")
    parser.add_argument("--seed", type=int, default=1, help="picks the machines; an odd and an even seed share none (default: 1)")
    parser.add_argument("--machines", type=int, default=10, help="default: %(default)s")
    parser.add_argument("--rounds", type=int, default=52, help="one for each week (default: %(default)s)")
    parser.add_argument("--environments", type=parse_environments, default=",".join(ENVIRONMENTS), help="default: %(default)s")
    parser.add_argument("--dump", type=pathlib.Path, metavar="DIR", help="write each workload's requests and kapr's reasons to this new directory")

    arguments = parser.parse_args()
    if arguments.machines < 1 or arguments.rounds < 1:
        parser.error("--machines and --rounds must be at least 1")
    if arguments.dump and arguments.dump.exists():
        parser.error(f"--dump: {arguments.dump} exists")
    return arguments


def main() -> None:
    arguments = parse_arguments()
    # Stop the servers and remove their files when terminated.
    signal.signal(signal.SIGTERM, lambda number, _frame: sys.exit(128 + number))

    loads = [Load(machine) for machine in bitbrains.draw(arguments.trace, arguments.machines, arguments.seed, weekly.step_of(1))]
    workloads = [Workload(f"{name}-{load.name}", ENVIRONMENTS[name], load) for load in loads for name in arguments.environments]

    objects = list(manifests(workloads))
    with tempfile.TemporaryDirectory() as home, sandbox.start(pathlib.Path(home), objects, bitbrains.START_SECONDS) as cluster:
        for advice in run_rounds(cluster, workloads, arguments.rounds):
            if arguments.dump:
                dump_round(arguments.dump, workloads, advice)

    print(f"{len(loads)} machines of seed {arguments.seed}, {arguments.rounds} rounds\n\n{yearly.HEADER}")
    missed = 0
    for environment in (ENVIRONMENTS[name] for name in arguments.environments):
        outcomes = [outcome for each in workloads if each.environment is environment for outcome in each.outcomes]
        missed += yearly.print_row(environment, outcomes)

    print(f"\nseed {arguments.seed}: {missed} goals missed")
    sys.exit(bool(missed))


if __name__ == "__main__":
    main()
