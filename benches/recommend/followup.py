"""`benches/run followup`: `status --verify` judges real runs from synthetic following weeks whose truth is known.

See benches/README.md."""

import argparse
import dataclasses
import datetime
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
from aftermath import ASKS, CHANGE, SCRAPE_SECONDS, Scenario, Truth
from demand import HPA_TARGET
from judge import Values

EXIT_NEEDS_ATTENTION = 10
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
    def needs_attention(self) -> bool:
        """Older binaries lack the field."""
        return self.follow_up.get("needsAttention", self.verdict == "Regressed")

    def has(self, outcome: str) -> bool:
        return self.needs_attention if outcome == "attention" else self.verdict == outcome


@dataclasses.dataclass
class Share:
    """The workloads of a group that have a verdict or need "attention". The bounds of its goal are percentages."""
    label: str
    group: list[Result]
    outcome: str
    at_least: int = 0
    at_most: int = 100

    @property
    def count(self) -> int:
        return sum(result.has(self.outcome) for result in self.group)

    @property
    def is_met(self) -> bool:
        return self.at_least * len(self.group) <= self.count * 100 <= self.at_most * len(self.group)

    def misjudged(self) -> list[Result]:
        return [result for result in self.group if (self.at_most < 100 if result.has(self.outcome) else self.at_least > 0)]

    def __str__(self) -> str:
        return f"{self.count} of {len(self.group)}" + ("" if self.is_met else " **missed**")


@dataclasses.dataclass
class Check:
    """One `status --verify`."""
    day: int
    has_psi: bool
    results: list[Result]

    def shares(self) -> list[Share]:
        harmed = [result for result in self.results if result.truth.harms]
        harmless = [result for result in self.results if result.truth.is_harmless]
        unchanged = [result for result in harmless if result.scenario.kind == "there-before"]
        quiet = [result for result in harmless if not result.truth.has_symptom and not result.truth.lack]
        confirmed = 80 if self.has_psi else 50
        return [Share("harmed", harmed, "Confirmed", at_most=0),
                Share("harmed", harmed, "attention", at_least=95 if self.has_psi else 70),
                Share("harmless", harmless, "Regressed", at_most=2),
                Share("harmless", harmless, "attention"),
                Share("unchanged symptom", unchanged, "attention", at_most=10),
                Share("no symptom", quiet, "Confirmed", at_least=confirmed if self.day >= 9 else 0)]

    def __str__(self) -> str:
        return f"day {self.day} {'with' if self.has_psi else 'without'} PSI"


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


def roll_out(namespace: str, resources_by_name: dict[str, dict[str, dict[str, str]]]) -> dict[str, int]:
    """Returns the time at which each workload's run ended."""
    documents = ({"apiVersion": "kapr.dev/v1alpha1", "kind": "Recommendation",
                  "spec": {"workload": {"kind": "Deployment", "name": name},
                           "containers": [{"name": "app", **sections}]}} for name, sections in resources_by_name.items())
    run = subprocess.run(kapr(namespace, *ROLLOUT), input="\n---\n".join(map(json.dumps, documents)), text=True,
                         stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=3600, check=False)
    if run.returncode:
        sys.exit(f"{run.stdout}\nthe rollout exited with {run.returncode}")
    items = json.loads(subprocess.check_output(kapr(namespace, "status", "-o=json"), timeout=600))["items"]
    return {item["workload"]["name"]: int(datetime.datetime.fromisoformat(item["run"]["since"][:19] + "+00:00").timestamp()) for item in items}


def scale(namespace: str, scenarios: list[Scenario], day: int) -> dict[str, list[str]]:
    """Does what the HPAs have done by that day, and returns the names of the pods."""
    wanted = {scenario.name: aftermath.pod_counts(scenario, scenario.new)[ASKS[day]] for scenario in scenarios}
    for name, pods in harness.running_pods(namespace).items():
        if len(pods) != wanted[name]:
            harness.kubectl("scale", "-n", namespace, f"deployment/{name}", f"--replicas={wanted[name]}")
    deadline = time.monotonic() + 600
    while time.monotonic() < deadline:
        running = harness.running_pods(namespace)
        ready = sum(map(int, harness.deployment_fields(namespace, "status.readyReplicas")))
        if {name: len(pods) for name, pods in running.items()} == wanted and ready == sum(wanted.values()):
            return running
        time.sleep(2)
    sys.exit(f"the Deployments in namespace {namespace} did not scale")


def encode(namespace: str, scenarios: list[Scenario], run_times: dict[str, int], days: list[int]) -> list[exporters.Exporter]:
    """The new values apply from the first scrape after the run."""
    jobs = []
    for scenario in scenarios:
        # Scrapes are not aligned with the steps of a query.
        change = run_times[scenario.name] + (7 - run_times[scenario.name]) % SCRAPE_SECONDS
        jobs.append(exporters.Exporter(scenario, namespace, change - CHANGE * SCRAPE_SECONDS, days))
    with multiprocessing.Pool() as pool:
        return pool.map(exporters.encode, jobs, 1)


def ask(blocks: pathlib.Path, seconds: int, command: list[str]) -> tuple[dict, dict[str, float]]:
    """The command's JSON and its cost, on a Prometheus of its own."""
    with harness.prometheus(blocks) as server, future.at(seconds) as later:
        output, cost = harness.measure([*later, *command, f"--prometheus-url={server.url}", "-o=json"], (0, EXIT_NEEDS_ATTENTION))
        return json.loads(output), {**cost, **server.usage()}


def print_table(checks: list[Check]) -> None:
    headings = [f"{share.label}: {share.outcome} |" for share in checks[0].shares()]
    print("\n| day | PSI |", *headings, "neither |\n|--:|---|" + "--:|" * (len(headings) + 1))
    for check in checks:
        neither = sum(not result.truth.harms and not result.truth.is_harmless for result in check.results)
        print(f"| {check.day} | {'yes' if check.has_psi else 'no'} |", *(f"{share} |" for share in check.shares()), f"{neither} |")


def print_misjudged(scenario: Scenario, checks: list[Check]) -> None:
    """Each answer for this workload that counts against a goal."""
    found = {str(check): result for check in checks for share in check.shares() for result in share.misjudged() if result.scenario is scenario}
    if not found:
        return
    print(f"\n{scenario.name}: {scenario.shape}; {scenario.replicas} pods")
    print(f"  peak {scenario.cores:.3f} cores, {int(scenario.memory) >> 20}Mi; from {resources(scenario.old)} to {resources(lowered(scenario))}")
    for label, result in found.items():
        truth = "; ".join(result.truth.harms) or ("harmless" if result.truth.has_symptom else "no symptom")
        attention = ", needs attention" if result.needs_attention else ""
        print(f"  {label}: {result.verdict}{attention}; truth: {truth}; lacks data: {result.truth.lack or 'no'}")
        for value in result.follow_up["values"]:
            print(f"    {value['key']}: {value['verdict']}: {value.get('message')}")


def compare_costs(status: dict[str, float], recommend: dict[str, float]) -> bool:
    print("\n| command | wall time | CPU time | queries | peak memory | Prometheus: CPU time |\n|---" + "|--:" * 5 + "|")
    for label, cost in ("status --verify", status), ("recommend", recommend):
        print(f"| `{label}` | {cost['wall']:.1f} s | {cost['cpu']:.1f} s | {cost['queries']:.0f} | {cost['mb']:.0f} MB | {cost['server_cpu']:.1f} s |")
    is_met = status["wall"] <= recommend["wall"]
    print(f"\n{'met' if is_met else 'MISSED'}: `status --verify` takes {status['wall'] / recommend['wall'] * 100:.0f} % of the time of `recommend`")
    return is_met


def parse_days(text: str) -> list[int]:
    days = set(text.split(","))
    if not days <= set(map(str, ASKS)):
        raise argparse.ArgumentTypeError(f"choose from {','.join(map(str, ASKS))}")
    return sorted(map(int, days))


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="benches/run followup", description=__doc__)
    parser.add_argument("--workloads", type=int, default=200, help="default: 200")
    parser.add_argument("--seed", type=int, default=1, help="default: 1")
    parser.add_argument("--days", type=parse_days, default=list(ASKS), help="the days after the run; default: 3,9,12,40")
    parser.add_argument("--time", action="store_true", help="also time `recommend` on each day with PSI, and compare")
    parser.add_argument("--keep", type=pathlib.Path, metavar="DIR", help="write Prometheus's blocks and kapr's JSON to this new directory, and keep them")
    arguments = parser.parse_args()
    if arguments.workloads < 5:
        parser.error("--workloads must be at least 5")
    if arguments.keep and arguments.keep.exists():
        parser.error(f"--keep: {arguments.keep} exists")
    return arguments


def main() -> None:
    arguments = parse_arguments()
    with multiprocessing.Pool() as pool:
        scenarios = pool.starmap(changes.draw, [(arguments.seed, number) for number in range(arguments.workloads)])
        truths = pool.starmap(aftermath.truths, [(scenario, arguments.days) for scenario in scenarios])
    # A cluster that is used again has the records of the last time.
    namespace = f"followup-{int(time.time())}"
    harness.create(namespace, [item for scenario in scenarios for item in manifests(namespace, scenario)])
    run_times = roll_out(namespace, {scenario.name: resources(lowered(scenario)) for scenario in scenarios})
    histories = encode(namespace, scenarios, run_times, arguments.days)
    # Stop Prometheus and remove its files when terminated.
    signal.signal(signal.SIGTERM, lambda number, _frame: sys.exit(128 + number))
    print(f"{len(scenarios)} synthetic workloads, seed {arguments.seed}, namespace {namespace}", flush=True)
    checks = []
    missed = 0
    for day in arguments.days:
        now = max(run_times.values()) + (ASKS[day] - CHANGE) * SCRAPE_SECONDS
        running = scale(namespace, scenarios, day)
        series = [each for history in histories for each in history.on_day(day, running[history.scenario.name])]
        for has_psi in True, False:
            with tempfile.TemporaryDirectory() as directory:
                blocks = (arguments.keep or pathlib.Path(directory)) / f"day-{day}-{'psi' if has_psi else 'no-psi'}"
                samples = tsdb.write(blocks, series if has_psi else exporters.without_psi(series))
                status, cost = ask(blocks, now, kapr(namespace, "status", "--verify"))
                blocks.with_suffix(".json").write_text(json.dumps(status))
                follow_ups = {item["workload"]["name"]: item["followUp"] for item in status["items"]}
                results = [Result(scenario, truth[day], follow_ups[scenario.name]) for scenario, truth in zip(scenarios, truths)]
                checks.append(Check(day, has_psi, results))
                print(f"{checks[-1]}: asked at {now}, {samples:,} samples, {cost['queries']:.0f} queries, {cost['wall']:.1f} s", flush=True)
                if arguments.time and has_psi:
                    missed += not compare_costs(cost, ask(blocks, now, kapr(namespace, "recommend"))[1])
    print_table(checks)
    for scenario in scenarios:
        print_misjudged(scenario, checks)
    missed += sum(not share.is_met for check in checks for share in check.shares())
    print(f"\nseed {arguments.seed}: {missed} goals missed")
    sys.exit(bool(missed))


if __name__ == "__main__":
    main()
