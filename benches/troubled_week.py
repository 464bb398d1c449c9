"""A week in which some workloads fail. Run it with `benches/run loop --troubled [--help]`.

Each namespace has ten Deployments, whose usage is synthetic. Of every hundred, two fail their canary, two have no recent
metrics, one is changed on main after the proposal, and one gets a pod that does not start. Shell functions stand in for
the forge, and apply the merge. The verdict comes from git and the cluster, and not from what kapr prints.
"""

import argparse
import json
import os
import re
import subprocess
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum, auto
from pathlib import Path

from loop import DEPLOYMENT, KAPR, measure, run, start_repository, wait_until
from recommend import harness, tsdb

SCRIPT = Path(__file__).resolve().parent.parent / "examples/ci/right-size.sh"
BRANCH = "right-size/all"
OLD_CPU = "90m"
TEAM_CPU = "120m"
# With --verify alone, a workload that has no data when the run is planned gets a canary that checks only readiness.
CHECKS = "--verify --analyze auto"
PACE = "--pause 1s --min-ready 2s --lookback 20s --collection-lag 0s --analysis-timeout 20s --resize-timeout 40s"
MAX_COMMANDS = 6

FORGE = """
forge_find() { [ ! -e ../state ] || echo 1; }
forge_view() {
  local state
  state=$(cat ../state)
  git -C ../remote merge-tree main "$branch" >/dev/null || state=DIRTY
  echo "$state $(git -C ../remote rev-parse "$branch") main"
}
forge_refusals() { :; }
forge_is_queued() { echo false; }
forge_create() { cat >../text && echo READY >../state; }
forge_edit() { cat >../text; }
forge_merge() { sh ../merge; }
"""
MERGE = f"""set -e
cd ../team
git pull -q --no-rebase --no-edit origin {BRANCH}
git push -q
echo MERGED >../state
kubectl apply --server-side -R -f apps >/dev/null
"""
# A scale-up after the canary, whose pod never becomes ready.
START_POD = """kubectl -n NAMESPACE scale deployment/NAME --replicas=2
kubectl -n NAMESPACE wait deployment/NAME --for=jsonpath={.status.readyReplicas}=2 --timeout=2m
pod=$(kubectl -n NAMESPACE get pods -l app=NAME --sort-by=.metadata.creationTimestamp -o name | tail -1)
kubectl -n NAMESPACE patch "$pod" --subresource status -p '{"status": {"conditions": [{"type": "Ready", "status": "False"}]}}'
"""


class Fate(Enum):
    HEALTHY = auto()
    FAILS = auto()
    NO_DATA = auto()
    CHANGED_ON_MAIN = auto()
    STARTING_POD = auto()


FATES = {3: Fate.FAILS, 57: Fate.FAILS, 11: Fate.NO_DATA, 78: Fate.NO_DATA, 16: Fate.CHANGED_ON_MAIN, 8: Fate.STARTING_POD}


@dataclass(frozen=True)
class Workload:
    namespace: str
    name: str
    fate: Fate

    def file(self) -> Path:
        return Path("apps", self.namespace, f"{self.name}.yaml")

    def manifest(self) -> str:
        text = DEPLOYMENT.replace("{name: NAME}", f"{{name: NAME, namespace: {self.namespace}}}")
        if self.fate == Fate.FAILS:
            text = text.replace("{labels:", f"{{annotations: {{kapr.test/ready-only-with-cpu: {OLD_CPU}}}, labels:")
        return text.replace("NAME", self.name)


@dataclass(frozen=True)
class Pod:
    name: str
    cpu: str


def running_pods(workloads: list[Workload]) -> dict[Workload, list[Pod]]:
    by_name = {workload.name: workload for workload in workloads}
    pods: dict[Workload, list[Pod]] = {workload: [] for workload in workloads}
    for pod in json.loads(run("kubectl get pods -A -l app --field-selector status.phase=Running -o json"))["items"]:
        cpu = pod["spec"]["containers"][0]["resources"]["requests"]["cpu"]
        pods[by_name[pod["metadata"]["labels"]["app"]]].append(Pod(pod["metadata"]["name"], cpu))
    return pods


def set_up(workloads: list[Workload]) -> None:
    Path("forge").write_text(FORGE)
    Path("merge").write_text(MERGE)
    Path("work").mkdir()
    os.chdir("work")
    for workload in workloads:
        workload.file().parent.mkdir(parents=True, exist_ok=True)
        workload.file().write_text(workload.manifest())
    start_repository()
    run("git switch main")
    run("git clone -c user.name=team -c user.email=team@example.com ../remote ../team")

    for namespace in {workload.namespace for workload in workloads}:
        run(f"kubectl create namespace {namespace}")
    run("kubectl apply --server-side -R -f apps")
    wait_until(lambda: all(running_pods(workloads).values()))


def install_kapr(workloads: list[Workload]) -> None:
    """Puts a kubectl-kapr on the PATH that adds the starting pods when a rollout has ended."""
    starting = (one for one in workloads if one.fate == Fate.STARTING_POD)
    lines = "".join(START_POD.replace("NAMESPACE", one.namespace).replace("NAME", one.name) for one in starting)
    wrapper = Path("../kubectl-kapr").resolve()
    wrapper.write_text(f'#!/bin/sh\n{KAPR} "$@"\ncode=$?\nif [ "$1" = rollout ]; then\n{lines}fi >/dev/null\nexit $code\n')
    wrapper.chmod(0o755)
    os.environ["PATH"] = f"{wrapper.parent}:{os.environ['PATH']}"


def series(pods: dict[Workload, list[Pod]]) -> Iterator[tuple[dict[str, str], list[tsdb.Chunk]]]:
    """Eight days of steady usage, and samples for the coming hour."""
    now = int(time.time())
    past = range(now - 8 * 86400, now - 300, 120)
    for has_data in (True, False):
        parts = [past, range(now - 300, now + (3600 if has_data else 0), 5)]
        chunks = {
            "container_cpu_usage_seconds_total": encode(parts, start=0, each_second=0.02),
            "container_pressure_cpu_waiting_seconds_total": encode(parts, start=0, each_second=0.001),
            "container_memory_working_set_bytes": encode(parts, start=55 << 20, each_second=0),
        }
        for workload in (one for one in pods if (one.fate != Fate.NO_DATA) == has_data):
            labels = {"namespace": workload.namespace, "pod": pods[workload][0].name, "container": "app"}
            yield from (({"__name__": metric, **labels}, encoded) for metric, encoded in chunks.items())


def encode(parts: list[range], start: float, each_second: float) -> list[tsdb.Chunk]:
    chunks = []
    for part in parts:
        values = [float(start + (second - parts[0].start) * each_second) for second in part]
        chunks += tsdb.encode_series(part[-1] * 1000, part.step * 1000, values)
    return chunks


def shell(line: str) -> str:
    start = time.monotonic()
    result = subprocess.run(line, shell=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=3000, check=False)
    print(f"{time.monotonic() - start:5.0f} s, exit code {result.returncode}: {line}", flush=True)
    if os.environ.get("KAPR_BENCH_VERBOSE") or result.returncode not in (0, 8):
        print(result.stdout, flush=True)
    return result.stdout


def change_on_main(workloads: list[Workload]) -> None:
    for workload in (one for one in workloads if one.fate == Fate.CHANGED_ON_MAIN):
        file = "../team" / workload.file()
        file.write_text(workload.manifest().replace(OLD_CPU, TEAM_CPU))
        run(f"kubectl apply --server-side -f {file}")
    run("git -C ../team commit -am 'Raise a request'")
    run("git -C ../team push")


def follow_printed_commands() -> None:
    """Runs the README's two commands after the approval, and then only those that kapr prints."""
    shell("git pull --ff-only")
    rollout = f"rollout -A --from git {CHECKS} --keep-going {PACE} --yes"
    [commit] = re.findall(r"^to merge the rest +(.*)", shell(f"kubectl kapr {rollout}"), re.MULTILINE)
    print(f"a repeated rollout sends {measure(f'{KAPR} {rollout}', exit_code=8).requests} requests", flush=True)

    steps = re.findall(r"^(?:next)? +((?:kubectl|git) .*)", shell(f"{commit} --yes"), re.MULTILINE)
    for step in steps:
        # The merge in the browser, for which `--hold` waits.
        shell(step if step.startswith("git") else f"{step} --yes".replace("--hold --yes", "--yes -- sh ../merge"))
    if 3 + len(steps) > MAX_COMMANDS:
        raise SystemExit(f"it took {3 + len(steps)} commands")


def judge(before: dict[Workload, list[Pod]]) -> None:
    wrong = []
    for workload, pods in running_pods(list(before)).items():
        [on_main] = re.findall(r"{cpu: (\w+)", run(f"git -C ../remote show main:{workload.file()}"))
        if workload.fate == Fate.HEALTHY:
            is_right = on_main != OLD_CPU and pods == [Pod(before[workload][0].name, on_main)]
        else:
            expected = TEAM_CPU if workload.fate == Fate.CHANGED_ON_MAIN else OLD_CPU
            is_right = on_main == expected and {pod.cpu for pod in pods} == {expected}
        if not is_right:
            wrong.append(f"{workload}: main has {on_main}, and the pods are {pods}")
    if wrong:
        raise SystemExit("\n".join([f"{len(wrong)} workloads are wrong", *wrong[:20]]))

    healthy = sum(workload.fate == Fate.HEALTHY for workload in before)
    print(f"all {healthy} healthy workloads are merged and keep their pods; the other {len(before) - healthy} keep no lower value")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("namespaces", type=int, nargs="?", default=20, help="at least 2")
    parser.add_argument("--by-hand", action="store_true", help="follow the printed commands in place of the CI job")
    arguments = parser.parse_args()
    indexes = range(arguments.namespaces * 10)
    workloads = [Workload(f"team-{index // 10:02}", f"app-{index:03}", FATES.get(index % 100, Fate.HEALTHY)) for index in indexes]

    with tempfile.TemporaryDirectory() as directory:
        os.chdir(directory)
        set_up(workloads)
        install_kapr(workloads)
        before = running_pods(workloads)
        blocks = Path(directory, "blocks")
        tsdb.write(blocks, series(before))
        with harness.prometheus(blocks) as server:
            os.environ.update(GROUP_NAME="all", GROUP_NAMESPACES="*", FORGE_FILE="../forge", KAPR_PROMETHEUS_URL=server.url)
            shell(f"bash {SCRIPT} propose")
            if len(run(f"git diff --name-only main {BRANCH}").split()) != len(workloads):
                raise SystemExit("not every workload was proposed")

            run(f"git branch --set-upstream-to origin/{BRANCH}")
            change_on_main(workloads)
            if arguments.by_hand:
                follow_printed_commands()
            else:
                shell(f"bash {SCRIPT} apply {CHECKS} --keep-going {PACE}")
        judge(before)


if __name__ == "__main__":
    main()
