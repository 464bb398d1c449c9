"""The weekly loop from a laptop. Run it with `benches/run loop [--help]`.

One kustomization has all Deployments, each with one pod. With --charts, each of 30 namespaces has a Helm release of
two Deployments instead. With --root, a root kustomization includes folders of ten Deployments.
Every command reaches the API server through a proxy on loopback that
delays each answer. The sync does not, like that of a controller in the cluster.
"""

import argparse
import asyncio
import json
import os
import re
import resource
import shlex
import shutil
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

DELAY_SECONDS = 0.1
TIMEOUT_SECONDS = 900
CHART_NAMESPACES = 30
FOLDER_WORKLOADS = 10
CHART_WORKLOADS = ["api", "worker"]
KAPR = os.environ["KAPR_BENCH_BINARY"]
AUDIT_LOG = Path(os.environ["KAPR_TEST_CLUSTER"], "log/audit.jsonl")

DEPLOYMENT = """apiVersion: apps/v1
kind: Deployment
metadata: {name: NAME}
spec:
  selector: {matchLabels: {app: NAME}}
  template:
    metadata: {labels: {app: NAME}}
    spec:
      containers:
        - name: app
          image: kapr.test/busybox:1
          resources: {requests: {cpu: 90m, memory: 64Mi}}
"""
RECOMMENDATION = """---
apiVersion: kapr.dev/v1alpha1
kind: Recommendation
metadata: {name: NAME}
spec:
  workload: {apiVersion: apps/v1, kind: Deployment, name: NAME}
  containers: [{name: app, requests: {cpu: 50m}}]
"""


@dataclass
class Cost:
    seconds: float
    cpu_seconds: float
    requests: int
    megabytes: int


async def copy(source: asyncio.StreamReader, sink: asyncio.StreamWriter, delay: float) -> None:
    loop = asyncio.get_running_loop()
    try:
        while data := await source.read(1 << 16):
            loop.call_later(delay, write_if_open, sink, data)
    finally:
        loop.call_later(delay, sink.close)


def write_if_open(sink: asyncio.StreamWriter, data: bytes) -> None:
    if not sink.is_closing():
        sink.write(data)


async def relay(port: int, requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
    answers, server = await asyncio.open_connection("127.0.0.1", port)
    await asyncio.gather(copy(requests, server, 0), copy(answers, client, DELAY_SECONDS), return_exceptions=True)


def start_proxy() -> str:
    server = urlsplit(run("kubectl config view --minify -o jsonpath={.clusters[0].cluster.server}"))
    if server.hostname != "127.0.0.1" or not server.port:
        raise SystemExit("the cluster is not on loopback")

    loop = asyncio.new_event_loop()
    listener = loop.run_until_complete(asyncio.start_server(partial(relay, server.port), "127.0.0.1", 0))
    threading.Thread(target=loop.run_forever, daemon=True).start()
    return f"https://127.0.0.1:{listener.sockets[0].getsockname()[1]}"


def run(line: str, exit_code: int = 0) -> str:
    result = subprocess.run(shlex.split(line), capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)
    if result.returncode != exit_code:
        raise SystemExit(f"{line[:200]}: exit code {result.returncode}\n{result.stdout[-2000:]}{result.stderr[-2000:]}")
    return result.stdout


def wait_until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise SystemExit("timed out")
        time.sleep(0.5)


def cpu_of_children() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def measure(line: str, exit_code: int = 0) -> Cost:
    agent = "kubectl-kapr/" if KAPR in line else "kubectl/"
    offset = AUDIT_LOG.stat().st_size
    cpu_before = cpu_of_children()
    start = time.monotonic()
    with tempfile.NamedTemporaryFile("r") as peak:
        run(f"/usr/bin/time --quiet -o {peak.name} -f %M {line}", exit_code)
        megabytes = int(peak.read()) * 1024 // 10**6
    seconds = time.monotonic() - start

    if AUDIT_LOG.stat().st_size < offset:
        raise SystemExit("the audit log was rotated; use a new cluster")
    with AUDIT_LOG.open() as log:
        log.seek(offset)
        ids = {json.loads(entry)["auditID"] for entry in log if f'"userAgent":"{agent}' in entry}
    return Cost(seconds, cpu_of_children() - cpu_before, len(ids), megabytes)


def write_folder(folder: Path, names: list[str]) -> list[str]:
    folder.mkdir(exist_ok=True)
    for name in names:
        (folder / f"{name}.yaml").write_text(DEPLOYMENT.replace("NAME", name))
    return [f"{name}.yaml" for name in names]


def resource_list(entries: list[str]) -> str:
    return "resources:\n" + "".join(f"  - {entry}\n" for entry in entries)


def write_teams(names: list[str]) -> list[str]:
    teams = []
    for start in range(0, len(names), FOLDER_WORKLOADS):
        folder = Path(f"apps/team-{start:03}")
        files = write_folder(folder, names[start : start + FOLDER_WORKLOADS])
        (folder / "kustomization.yaml").write_text(resource_list(files))
        teams.append(folder.name)
    return teams


def set_up(namespace: str, count: int, has_folders: bool) -> None:
    names = [f"app-{index:03}" for index in range(count)]
    Path("values.yaml").write_text("".join(RECOMMENDATION.replace("NAME", name) for name in names))
    Path("work/apps").mkdir(parents=True)
    os.chdir("work")
    entries = write_teams(names) if has_folders else write_folder(Path("apps"), names)
    Path("apps/kustomization.yaml").write_text(f"namespace: {namespace}\n{resource_list(entries)}")
    start_repository()

    run(f"kubectl create namespace {namespace}")
    run("kubectl apply --server-side -k apps")
    wait_until(lambda: len(fields(namespace, "deployments", "status.readyReplicas")) == count)


def start_repository() -> None:
    run("git init -b main")
    run("git config user.name team")
    run("git config user.email team@example.com")
    run("git add .")
    run("git commit -m Start")
    run("git clone --bare . ../remote")
    run("git remote add origin ../remote")
    run("git fetch")
    run("git switch -c resize")


def write_chart(name: str) -> None:
    resources = "{requests: {cpu: 90m, memory: 64Mi}}"
    Path(name, "templates").mkdir(parents=True)
    Path(name, "Chart.yaml").write_text(f"apiVersion: v2\nname: {name}\nversion: 1.0.0\n")
    Path(name, "values.yaml").write_text("".join(f"{one}:\n  resources: {resources}\n" for one in CHART_WORKLOADS))
    for workload in CHART_WORKLOADS:
        template = DEPLOYMENT.replace("NAME", workload).replace(resources, f"{{{{ toJson .Values.{workload}.resources }}}}")
        Path(name, "templates", f"{workload}.yaml").write_text(template)


def set_up_charts(namespaces: list[str]) -> None:
    documents = (
        RECOMMENDATION.replace("{name: NAME}", f"{{name: NAME, namespace: {namespace}}}").replace("NAME", name)
        for namespace in namespaces
        for name in CHART_WORKLOADS
    )
    Path("values.yaml").write_text("".join(documents))
    Path("work").mkdir()
    os.chdir("work")
    for namespace in namespaces:
        write_chart(namespace)
    start_repository()

    for namespace in namespaces:
        run(f"helm install {namespace} ./{namespace} -n {namespace} --create-namespace")
    wait_until(lambda: len(fields(namespaces[-1], "deployments", "status.readyReplicas")) == len(CHART_WORKLOADS))


def count_renders(log: Path) -> None:
    """Puts a `helm` on the PATH that appends a line to the log for each render."""
    wrapper = log.with_name("bin") / "helm"
    wrapper.parent.mkdir()
    wrapper.write_text(f'#!/bin/sh\ncase " $* " in *" template "*) echo >>{log} ;; esac\nexec {shutil.which("helm")} "$@"\n')
    wrapper.chmod(0o755)
    os.environ["PATH"] = f"{wrapper.parent}:{os.environ['PATH']}"


def charts_loop(server: str) -> None:
    namespaces = [f"team-{index:02}-{os.getpid()}" for index in range(CHART_NAMESPACES)]
    log = Path("renders").absolute()
    set_up_charts(namespaces)
    count_renders(log)

    renders = [measure(f"helm template {name} ./{name} -n {name}") for name in namespaces * 2]
    baseline = sum(cost.cpu_seconds for cost in renders)
    print(f"two renders of each chart: {baseline:.2f} s of CPU")
    lines = {
        "commit -f": f"{KAPR} commit -f ../values.yaml --strict --yes",
        "plan": f"{KAPR} plan -A --from git -o markdown",
    }
    for name, line in lines.items():
        log.write_text("")
        cost = measure(f"{line} --server {server}")
        each = len(log.read_text()) / len(namespaces)
        cpu = f"{cost.cpu_seconds:6.2f} s of CPU ({cost.cpu_seconds / baseline:4.2f}x)"
        print(f"{name:13}{cost.seconds:6.1f} s {cost.requests:6} requests {cpu} {each:4.1f} renders for each chart", flush=True)


def fields(namespace: str, kind: str, path: str) -> list[str]:
    return run(f"kubectl get {kind} -n {namespace} -o jsonpath={{.items[*].{path}}}").split()


def paused(namespace: str) -> int:
    return len(fields(namespace, "deployments", "spec.paused"))


def adopt_line(flags: str) -> str:
    sync = "touch ../held && kubectl apply --server-side -k apps && touch ../synced"
    return f"{KAPR} adopt --from git --yes {flags} -- sh -c '{sync}'"


def adopt(flags: str) -> Cost:
    start = time.time()
    cost = measure(adopt_line(flags))
    held = Path("../held").stat().st_mtime - start
    synced = Path("../synced").stat().st_mtime - start
    print(f"held after {held:.1f} s; the sync took {synced - held:.1f} s; ended {cost.seconds - synced:.1f} s after it")
    return cost


def kill_and_resume(namespace: str, count: int, flags: str) -> Cost:
    line = adopt_line(f"{flags} --hold-timeout=90s")
    with subprocess.Popen(shlex.split(line), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            wait_until(lambda: paused(namespace) >= count // 2)
        finally:
            process.kill()
    print(f"killed with {paused(namespace)} held")

    status = run(f"{KAPR} status {flags}")
    [resume] = re.findall(r"^ +kubectl kapr (.*\bresume .*)", status, re.MULTILINE)
    # No manifest comes, so the holds time out.
    return measure(f"{KAPR} {resume} --yes", exit_code=5)


def revert(flags: str) -> Cost:
    run("git push origin resize:main")
    run("git switch -c undo")
    cost = measure(f"{KAPR} commit --revert main..resize --strict --yes {flags}")
    run("git diff --quiet main")
    return cost


def one_loop(count: int, server: str, kills: bool, has_folders: bool) -> dict[str, Cost]:
    namespace = f"loop-{count}-{os.getpid()}"
    flags = f"-n {namespace} --server {server}"
    set_up(namespace, count, has_folders)
    pods = fields(namespace, "pods", "metadata.uid")

    costs = {"commit -f": measure(f"{KAPR} commit -f ../values.yaml --strict --yes {flags}")}
    run("git push origin HEAD")
    # kubectl caches the discovery.
    run(f"kubectl get deployments {flags}")
    costs["kubectl diff"] = measure(f"kubectl diff --server-side -k apps {flags}", exit_code=1)
    costs["plan"] = measure(f"{KAPR} plan --from git --exit-code {flags}", exit_code=10)
    pace = "--parallel 20 --steps 100% --pause 0s --min-ready 0s"
    costs["rollout"] = measure(f"{KAPR} rollout --from git --yes {pace} {flags}")
    costs["commit"] = measure(f"{KAPR} commit --from git --yes {flags}")
    costs["rollback"] = measure(f"{KAPR} rollback --from git --dry-run {flags}")
    if kills:
        costs["resume"] = kill_and_resume(namespace, count, flags)
    else:
        costs["adopt"] = adopt(flags)
        costs["revert"] = revert(flags)

    if paused(namespace) or fields(namespace, "pods", "metadata.uid") != pods:
        raise SystemExit("a workload is still paused, or a pod was replaced")
    return costs


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("workloads", type=int, nargs="*", help="by default 20 and 200, or 50 and 500 with --root")
    parser.add_argument("--kill", action="store_true", help="kill adopt halfway, and run the resume that status prints")
    parser.add_argument("--charts", action="store_true", help="commit and plan 30 Helm releases instead; needs helm")
    parser.add_argument("--root", action="store_true", help="put the Deployments into folders below a root kustomization")
    arguments = parser.parse_args()
    server = start_proxy()
    if arguments.charts:
        with tempfile.TemporaryDirectory() as directory:
            os.chdir(directory)
            charts_loop(server)
        return

    first: dict[str, Cost] = {}
    for count in arguments.workloads or ([50, 500] if arguments.root else [20, 200]):
        print(f"{count} workloads", flush=True)
        with tempfile.TemporaryDirectory() as directory:
            os.chdir(directory)
            costs = one_loop(count, server, arguments.kill, arguments.root)
        first = first or costs
        for name, cost in costs.items():
            requests = f"{cost.requests:6} requests ({cost.requests / first[name].requests:4.1f}x)"
            cpu = f"{cost.cpu_seconds:6.2f} s of CPU ({cost.cpu_seconds / first[name].cpu_seconds:4.1f}x)"
            print(f"{name:13}{cost.seconds:6.1f} s {requests} {cpu} {cost.megabytes:4} MB", flush=True)


if __name__ == "__main__":
    main()
