"""`benches/run followup`: `status --verify` judges real runs from a synthetic following week whose truth is known.

See docs/internals/follow-up-benchmark.md."""

import argparse
import collections
import dataclasses
import datetime
import itertools
import json
import multiprocessing
import pathlib
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator

import aftermath
import changes
import exporters
import future
import harness
import tsdb
from aftermath import ASK, CHANGE, SCRAPE_SECONDS, Scenario, Truth
from demand import HPA_TARGET
from judge import Values

VERDICTS = "Regressed", "Confirmed", "Unconfirmed"
ROLLOUT = "rollout", "-f", "-", "--persist=adopt", "--steps=100%", "--pause=0s", "--min-ready=0s", "--parallel=32", "--yes"


@dataclasses.dataclass
class Result:
    scenario: Scenario
    truth: Truth
    follow_up: dict

    @property
    def verdict(self) -> str:
        return self.follow_up["verdict"]

    @property
    def is_misjudged(self) -> bool:
        if self.truth.harms:
            return self.verdict != "Regressed"
        return self.verdict == "Regressed" or (self.verdict != "Confirmed" and not self.scenario.lack)


def resources(values: Values) -> dict[str, dict[str, str]]:
    sections: dict[str, dict[str, str]] = {}
    for key, value in values.items():
        section, name = key.split(".")
        sections.setdefault(section, {})[name] = f"{round(value * 1000)}m" if name == "cpu" else f"{int(value) >> 20}Mi"
    return sections


def lowered(scenario: Scenario) -> Values:
    return {key: value for key, value in scenario.new.items() if value != scenario.old[key]}


def manifests(namespace: str, scenario: Scenario) -> Iterator[dict]:
    """The objects before the change. Without a metrics server, the HPA does not scale."""
    replicas = aftermath.pod_counts(scenario, scenario.new)[CHANGE - 1]
    yield harness.deployment(namespace, scenario.name, resources(scenario.old), replicas)
    if scenario.hpa:
        target = {"type": "Utilization", "averageUtilization": round(HPA_TARGET * 100)}
        yield {"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": scenario.name, "namespace": namespace},
               "spec": {"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": scenario.name},
                        "minReplicas": scenario.replicas, "maxReplicas": aftermath.MAX_REPLICAS,
                        "metrics": [{"type": "Resource", "resource": {"name": scenario.hpa, "target": target}}]}}


def kapr(namespace: str, *arguments: str) -> list[str]:
    return [harness.required_env("KAPR_BENCH_BINARY"), *arguments, "-n", namespace]


def roll_out(namespace: str, scenarios: list[Scenario]) -> dict[str, int]:
    """Returns the time at which each workload's run ended."""
    documents = ({"apiVersion": "kapr.dev/v1alpha1", "kind": "Recommendation",
                  "spec": {"workload": {"kind": "Deployment", "name": scenario.name},
                           "containers": [{"name": "app", **resources(lowered(scenario))}]}} for scenario in scenarios)
    run = subprocess.run(kapr(namespace, *ROLLOUT), input="\n---\n".join(map(json.dumps, documents)), text=True,
                         stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=3600, check=False)
    if run.returncode:
        sys.exit(f"{run.stdout}\nthe rollout exited with {run.returncode}")
    items = json.loads(subprocess.check_output(kapr(namespace, "status", "-o=json"), timeout=600))["items"]
    return {item["workload"]["name"]: int(datetime.datetime.fromisoformat(item["run"]["since"][:19] + "+00:00").timestamp()) for item in items}


def scale(namespace: str, scenarios: list[Scenario]) -> dict[str, list[str]]:
    """Does what the HPAs have done by the end of the week, and returns the names of the pods."""
    wanted = {}
    for scenario in scenarios:
        counts = aftermath.pod_counts(scenario, scenario.new)
        wanted[scenario.name] = counts[ASK]
        if counts[ASK] != counts[CHANGE - 1]:
            harness.kubectl("scale", "-n", namespace, f"deployment/{scenario.name}", f"--replicas={counts[ASK]}")
    deadline = time.monotonic() + 600
    while time.monotonic() < deadline:
        running = harness.running_pods(namespace)
        ready = sum(map(int, harness.deployment_fields(namespace, "status.readyReplicas")))
        if {name: len(pods) for name, pods in running.items()} == wanted and ready == sum(wanted.values()):
            return running
        time.sleep(2)
    sys.exit(f"the Deployments in namespace {namespace} did not scale")


def back_fill(blocks: pathlib.Path, namespace: str, scenarios: list[Scenario], run_times: dict[str, int]) -> None:
    """The new values apply from the first scrape after the run."""
    running = scale(namespace, scenarios)
    jobs = []
    for scenario in scenarios:
        # Scrapes are not aligned with the steps of a query.
        change = run_times[scenario.name] + (7 - run_times[scenario.name]) % SCRAPE_SECONDS
        jobs.append((exporters.Exporter(scenario, namespace, change - CHANGE * SCRAPE_SECONDS), running[scenario.name]))
    with multiprocessing.Pool() as pool:
        samples = tsdb.write(blocks, itertools.chain(*pool.starmap(exporters.export, jobs, 4)))
    print(f"{len(scenarios)} synthetic workloads, {sum(map(len, running.values()))} running pods, {samples:,} samples", flush=True)


def ask(blocks: pathlib.Path, seconds: int, command: list[str]) -> tuple[dict, dict[str, float]]:
    """The command's JSON and its cost, on a Prometheus of its own."""
    with harness.prometheus(blocks) as server, future.at(seconds) as later:
        output, cost = harness.measure([*later, *command, f"--prometheus-url={server.url}", "-o=json"])
        return json.loads(output), {**cost, **server.usage()}


def print_table(results: list[Result]) -> None:
    print("\n| class | truth | workloads |", *(f"{verdict} |" for verdict in VERDICTS), "misjudged |\n|---|---" + "|--:" * 5 + "|")
    rows = collections.defaultdict(list)
    for result in results:
        label = f"lacks data: {result.scenario.lack}" if result.scenario.lack else result.scenario.kind
        rows["harmed" if result.truth.harms else "harmless", bool(result.scenario.lack), label].append(result)
    for (truth, _, label), row in sorted(rows.items()):
        counts = (sum(result.verdict == verdict for result in row) for verdict in VERDICTS)
        print(f"| {label} | {truth} | {len(row)} |", *(f"{count} |" for count in counts), f"{sum(each.is_misjudged for each in row)} |")
    print()


def print_misjudged(result: Result) -> None:
    scenario = result.scenario
    print(f"{scenario.name} is {result.verdict}; truth: {'; '.join(result.truth.harms) or 'harmless'}")
    print(f"  {scenario.shape}; {scenario.replicas} pods; lacks data: {scenario.lack or 'no'}")
    print(f"  peak {scenario.cores:.3f} cores, {int(scenario.memory) >> 20}Mi; from {resources(scenario.old)} to {resources(lowered(scenario))}")
    for value in result.follow_up["values"]:
        print(f"  {value['key']}: {value['verdict']}: {value.get('message')}")


def goal(label: str, results: list[Result], verdict: str, at_least: int = 0, at_most: int = 100) -> bool:
    """Prints the share with this verdict, and returns whether it is within the percentages."""
    count = sum(result.verdict == verdict for result in results)
    is_met = at_least * len(results) <= count * 100 <= at_most * len(results)
    bound = f"at least {at_least}" if at_least else f"at most {at_most}"
    print(f"{'met' if is_met else 'MISSED'}: {count} of {len(results)} {label} are {verdict} ({count / len(results) * 100:.1f} %, {bound} %)")
    return is_met


def judge(results: list[Result]) -> bool:
    print_table(results)
    for result in results:
        if result.is_misjudged:
            print_misjudged(result)
    harmed = [result for result in results if result.truth.harms]
    others = [result for result in results if not result.truth.harms]
    complete = [result for result in others if not result.scenario.lack]
    print()
    return all([goal("harmed workloads", harmed, "Regressed", at_least=90), goal("harmed workloads", harmed, "Confirmed", at_most=0),
                goal("others", others, "Regressed", at_most=2), goal("others with full data", complete, "Confirmed", at_least=80)])


def compare_costs(status: dict[str, float], recommend: dict[str, float]) -> bool:
    print("\n| command | wall time | CPU time | queries | peak memory | Prometheus: CPU time |\n|---" + "|--:" * 5 + "|")
    for label, cost in ("status --verify", status), ("recommend", recommend):
        print(f"| `{label}` | {cost['wall']:.1f} s | {cost['cpu']:.1f} s | {cost['queries']:.0f} | {cost['mb']:.0f} MB | {cost['server_cpu']:.1f} s |")
    is_met = status["wall"] <= recommend["wall"]
    print(f"\n{'met' if is_met else 'MISSED'}: `status --verify` takes {status['wall'] / recommend['wall'] * 100:.0f} % of the time of `recommend`")
    return is_met


def main() -> None:
    parser = argparse.ArgumentParser(prog="benches/run followup", description=__doc__)
    parser.add_argument("--workloads", type=int, default=200, help="default: 200")
    parser.add_argument("--seed", type=int, default=1, help="default: 1")
    parser.add_argument("--time", action="store_true", help="also time `recommend` on the same data, and compare")
    parser.add_argument("--keep", type=pathlib.Path, metavar="DIR", help="write Prometheus's blocks to this new directory, and keep them")
    arguments = parser.parse_args()
    if arguments.workloads < 5:
        parser.error("--workloads must be at least 5")
    if arguments.keep and arguments.keep.exists():
        parser.error(f"--keep: {arguments.keep} exists")
    with multiprocessing.Pool() as pool:
        drawn = pool.starmap(changes.draw, [(arguments.seed, number) for number in range(arguments.workloads)])
    scenarios = [scenario for scenario, _ in drawn]
    # A cluster that is used again has the records of the last time.
    namespace = f"followup-{int(time.time())}"
    harness.create(namespace, [item for scenario in scenarios for item in manifests(namespace, scenario)])
    run_times = roll_out(namespace, scenarios)
    now = max(run_times.values()) + (ASK - CHANGE) * SCRAPE_SECONDS
    with tempfile.TemporaryDirectory() as directory:
        blocks = arguments.keep or pathlib.Path(directory)
        back_fill(blocks, namespace, scenarios, run_times)
        # Stop Prometheus and remove its files when terminated.
        signal.signal(signal.SIGTERM, lambda number, _frame: sys.exit(128 + number))
        print(f"seed {arguments.seed}, namespace {namespace}, asked at {now}", flush=True)
        status, cost = ask(blocks, now, kapr(namespace, "status", "--verify"))
        follow_ups = {item["workload"]["name"]: item["followUp"] for item in status["items"]}
        is_met = judge([Result(scenario, truth, follow_ups[scenario.name]) for scenario, truth in drawn])
        if arguments.time:
            is_met &= compare_costs(cost, ask(blocks, now, kapr(namespace, "recommend"))[1])
    sys.exit(not is_met)


if __name__ == "__main__":
    main()
