"""Rolls out a cut to a fleet under `--verify`, and measures what that costs kapr and a real Prometheus.

benches/README.md describes the method. Exits with 1 if a goal is missed.
"""

import argparse
import collections
import dataclasses
import http.client
import json
import pathlib
import resource
import subprocess
import sys
import tempfile
import threading
import time

import monitoring

MAX_CONNECTIONS = 16
OPEN_FILES = 256
RUN_TIMEOUT = 1200
# Too few for shared watches, so that each run opens its own.
WORKLOADS_PER_NAMESPACE = 10
# The source of the health checks, which tells their connections from kapr's.
PROBE_ADDRESS = "127.0.0.2"
ANALYSIS = ["--verify", "--pause=0s", "--min-ready=0s", "--lookback=40s", "--collection-lag=10s", "--analysis-timeout=50s"]


@dataclasses.dataclass
class Result:
    outcomes: dict[str, int] = dataclasses.field(default_factory=dict)
    exit_code: int = 0
    seconds: int = 0
    queries: int = 0
    connections: int = 0
    open_files: int = 0
    heap_mb: int = 0
    health_checks: int = 0
    failed_health_checks: int = 0
    failed_scrapes: int = 0


def create_fleet(count: int) -> list[dict[str, str]]:
    workloads = [{"name": f"app{index}", "namespace": f"team{index // WORKLOADS_PER_NAMESPACE}"} for index in range(count)]
    items = [{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}
             for name in sorted({workload["namespace"] for workload in workloads})]
    for workload in workloads:
        labels = {"app": workload["name"], "fleet": "verify"}
        container = {"name": "app", "image": "example.com/app:1", "resources": {"requests": {"cpu": "1", "memory": "1Gi"}}}
        template = {"metadata": {"labels": labels}, "spec": {"containers": [container]}}
        items.append({"apiVersion": "apps/v1", "kind": "Deployment",
                      "metadata": {"name": workload["name"], "namespace": workload["namespace"]},
                      "spec": {"replicas": 2, "selector": {"matchLabels": labels}, "template": template}})
    monitoring.apply(items)
    monitoring.wait_until("the pods run", lambda: len(running_pods()) == 2 * count)
    return workloads


def running_pods() -> list[dict[str, str]]:
    pods = monitoring.kubectl("get", "pods", "-A", "-l=fleet=verify", "--field-selector=status.phase=Running", "-o=json")
    return [pod["metadata"] for pod in json.loads(pods)["items"]]


def count_connections() -> int:
    """The established connections to Prometheus, accepted or not, without the health checks."""
    probe = bytes(map(int, PROBE_ADDRESS.split(".")))[::-1].hex().upper()
    rows = (line.split() for line in pathlib.Path("/proc/net/tcp").read_text().splitlines()[1:])
    return len({row[1] for row in rows
                if row[2].endswith(f":{monitoring.PORT:04X}") and row[3] == "01" and not row[1].startswith(probe)})


def check_health(result: Result, is_done: threading.Event) -> None:
    while not is_done.wait(1):
        # A new connection each time, because a full server still answers on the old ones.
        client = http.client.HTTPConnection(monitoring.ADDRESS, monitoring.PORT, 10, (PROBE_ADDRESS, 0))
        try:
            client.request("GET", "/-/healthy")
            is_healthy = client.getresponse().status == 200
        except OSError:
            is_healthy = False
        client.close()
        result.health_checks += 1
        result.failed_health_checks += not is_healthy


def sample(result: Result, pid: int) -> None:
    result.connections = max(result.connections, count_connections())
    process = pathlib.Path(f"/proc/{pid}")
    result.open_files = max(result.open_files, len(list((process / "fd").iterdir())))
    for line in (process / "status").read_text().splitlines():
        if line.startswith("RssAnon:"):
            result.heap_mb = max(result.heap_mb, round(int(line.split()[1]) * 1024 / 1e6))


def roll_out(flags: list[str], log: pathlib.Path) -> Result:
    result, is_done = Result(), threading.Event()
    queries_before, started = monitoring.query_count(), time.monotonic()
    command = [monitoring.required_env("KAPR_BENCH_BINARY"), "rollout", *flags, *ANALYSIS, "--yes", "-o=json"]
    with log.open("w") as output:
        kapr = subprocess.Popen(command, stdout=output, stdin=subprocess.DEVNULL)
    # The hard limit too, so that kapr cannot raise it.
    resource.prlimit(kapr.pid, resource.RLIMIT_NOFILE, (OPEN_FILES, OPEN_FILES))
    health = threading.Thread(target=check_health, args=(result, is_done))
    health.start()
    try:
        while kapr.poll() is None and time.monotonic() < started + RUN_TIMEOUT:
            sample(result, kapr.pid)
            time.sleep(0.1)
    finally:
        kapr.kill()
        is_done.set()
        health.join()
    result.exit_code, result.seconds = kapr.wait(), round(time.monotonic() - started)
    result.queries = monitoring.query_count() - queries_before
    result.failed_scrapes = monitoring.failed_scrapes(result.seconds + 1)
    result.outcomes = count_outcomes(log)
    return result


def count_outcomes(log: pathlib.Path) -> dict[str, int]:
    """The fleet's results, and how many workloads were `analyzed`: `--verify` also passes without metrics."""
    events = [json.loads(line) for line in log.read_text().splitlines()]
    outcomes = collections.Counter(event["outcome"] for event in events if event["kind"] == "WorkloadEnded")
    measured = (event for event in events if "look" in event and event["look"]["evaluator"] == "latency")
    return {**outcomes, "analyzed": len({event["workload"]["name"] for event in measured})}


def main() -> None:
    routes = {"url": f"--prometheus-url={monitoring.URL}", "proxy": f"--prometheus-service={monitoring.SERVICE}"}
    parser = argparse.ArgumentParser(prog="benches/run verify", description=__doc__)
    parser.add_argument("--route", choices=routes, help="only this way to Prometheus")
    parser.add_argument("--workloads", type=int, default=200)
    parser.add_argument("--parallel", type=int, default=128)
    args = parser.parse_args()
    workloads = create_fleet(args.workloads)
    folder = pathlib.Path(tempfile.mkdtemp(prefix="kapr-verify-"))
    print(f"kapr's output is in {folder}", flush=True)
    has_missed_goal = False
    with monitoring.prometheus(running_pods()):
        for index, route in enumerate([args.route] if args.route else routes):
            containers = [{"name": "app", "requests": {"cpu": f"{600 - 200 * index}m"}}]
            documents = ({"apiVersion": "kapr.dev/v1alpha1", "kind": "Recommendation",
                          "metadata": {"namespace": workload["namespace"]},
                          "spec": {"workload": {"kind": "Deployment", "name": workload["name"]}, "containers": containers}}
                         for workload in workloads)
            values = folder / f"{route}.yaml"
            values.write_text("".join(f"---\n{json.dumps(document)}\n" for document in documents))
            result = roll_out(["-f", str(values), f"--parallel={args.parallel}", routes[route]], folder / f"{route}.json")
            print(route, json.dumps(dataclasses.asdict(result)), flush=True)
            has_passed = result.exit_code == 0 and result.outcomes.get("analyzed") == args.workloads
            has_missed_goal |= not has_passed or result.connections > MAX_CONNECTIONS or result.failed_health_checks > 0
    sys.exit(has_missed_goal)


if __name__ == "__main__":
    main()
