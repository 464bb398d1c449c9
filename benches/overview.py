"""Times `status -A` beside `kubectl get pods -A` and `kubectl top pods -A`. Run it with `benches/run overview [PODS]`.

Simulated nodes have no usage, so a custom resource stands in for metrics-server.
"""

import json
import os
import re
import statistics
import subprocess
import sys
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

NAMESPACES = 50
WORKLOADS = 500
EVENTS = 10_000
ROUNDS = 5
TIMEOUT_SECONDS = 900


@dataclass
class Cost:
    seconds: float
    heap_mb: float


def kubectl(*arguments: str) -> str:
    return subprocess.check_output(["kubectl", *arguments], text=True, timeout=TIMEOUT_SECONDS)


def create(url: str, name: str, fields: dict[str, Any]) -> None:
    body = json.dumps({"metadata": {"name": name}, **fields}).encode()
    request = urllib.request.Request(url, body, {"Content-Type": "application/json"})
    urllib.request.urlopen(request, timeout=TIMEOUT_SECONDS).close()


def create_metrics_api(server: str) -> None:
    name = "pods.metrics.k8s.io"
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {
        "group": "metrics.k8s.io",
        "scope": "Namespaced",
        "names": {"kind": "PodMetrics", "plural": "pods"},
        "versions": [{"name": "v1beta1", "served": True, "storage": True, "schema": schema}],
    }
    metadata = {"name": name, "annotations": {"api-approved.kubernetes.io": "unapproved"}}
    create(f"{server}/apis/apiextensions.k8s.io/v1/customresourcedefinitions", name, {"metadata": metadata, "spec": spec})


def create_workloads(server: str, replicas: int) -> None:
    for index in range(NAMESPACES):
        create(f"{server}/api/v1/namespaces", f"team-{index}", {})

    resources = {"requests": {"cpu": "10m", "memory": "64Mi"}, "limits": {"memory": "128Mi"}}
    pod = {"containers": [{"name": "app", "image": "kapr.test/busybox:1", "resources": resources}]}
    for index in range(WORKLOADS):
        labels = {"app": f"app-{index}"}
        template = {"metadata": {"labels": labels}, "spec": pod}
        spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}
        create(f"{server}/apis/apps/v1/namespaces/team-{index % NAMESPACES}/deployments", labels["app"], {"spec": spec})
    ready = f"--for=jsonpath={{.status.readyReplicas}}={replicas}"
    kubectl("wait", "deployments", "--all", "-A", ready, f"--timeout={TIMEOUT_SECONDS}s")


def create_sample(server: str, row: str) -> None:
    namespace, name, *_ = row.split()
    sample = {
        "apiVersion": "metrics.k8s.io/v1beta1",
        "kind": "PodMetrics",
        "timestamp": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()),
        "window": "15s",
        "containers": [{"name": "app", "usage": {"cpu": "5m", "memory": "20Mi"}}],
    }
    create(f"{server}/apis/metrics.k8s.io/v1beta1/namespaces/{namespace}/pods", name, sample)


def create_event(server: str, index: int) -> None:
    namespace = f"team-{index % NAMESPACES}"
    pod = {"kind": "Pod", "namespace": namespace, "name": f"gone-{index}", "uid": f"gone-{index}"}
    event = {"type": "Warning", "reason": "FailedMount", "involvedObject": pod,
             "message": 'MountVolume.SetUp failed for volume "settings" : configmap "settings" not found'}
    create(f"{server}/api/v1/namespaces/{namespace}/events", f"event-{index}", event)


def measure(command: list[str]) -> Cost:
    start = time.monotonic()
    heap_kb = 0
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        while process.poll() is None:
            if found := re.search(r"RssAnon:\s+(\d+)", Path(f"/proc/{process.pid}/status").read_text()):
                heap_kb = max(heap_kb, int(found[1]))
            time.sleep(0.01)
    if process.returncode:
        raise subprocess.CalledProcessError(process.returncode, command)
    return Cost(time.monotonic() - start, heap_kb * 1024 / 1e6)


def compare() -> None:
    status = [os.environ["KAPR_BENCH_BINARY"], "status", "-A"]
    print(*subprocess.check_output(status, text=True).splitlines()[-5:], sep="\n")

    commands = [status, ["kubectl", "get", "pods", "-A"], ["kubectl", "top", "pods", "-A"]]
    rounds = [[measure(command) for command in commands] for _ in range(ROUNDS)]
    for command, costs in zip(commands, zip(*rounds)):
        seconds = statistics.median(cost.seconds for cost in costs)
        print(f"{' '.join(command[1:])}: {seconds:.2f} s, {max(cost.heap_mb for cost in costs):.0f} MB of heap")


def main() -> None:
    with subprocess.Popen(["kubectl", "proxy", "--port=0"], stdout=subprocess.PIPE, text=True) as proxy:
        try:
            assert proxy.stdout
            server = f"http://{proxy.stdout.readline().split()[-1]}"
            create_metrics_api(server)
            create_workloads(server, int(sys.argv[1]) // WORKLOADS)
            rows = kubectl("get", "pods", "-A", "--no-headers").splitlines()
            with ThreadPoolExecutor(8) as pool:
                list(pool.map(create_sample, [server] * len(rows), rows))
                list(pool.map(create_event, [server] * EVENTS, range(EVENTS)))
        finally:
            proxy.terminate()
    compare()


if __name__ == "__main__":
    main()
