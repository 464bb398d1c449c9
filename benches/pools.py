"""Checks the number of nodes that could go against the real scheduler. Run it with `benches/run pools [SEED]`.

`benches/run pools --cost` measures what the table adds to a command in a cluster of 1,000 nodes and 10,000 pods.
"""

import json
import os
import random
import re
import statistics
import subprocess
import sys
import time
from dataclasses import dataclass
from typing import Any

from overview import TIMEOUT_SECONDS, create_workloads, kubectl, measure

NODES = 12
WORKLOADS = 6
POOL_LABEL = "eks.amazonaws.com/nodegroup"
ZONES = "abc"
CONTROL_PLANE = "node-role.kubernetes.io/control-plane"
ROUNDS = 5


@dataclass
class Pool:
    name: str
    max_pods: int
    replicas: int
    millicores: range
    mebibytes: range


# Each node has 4 CPU and 16Gi.
POOLS = [
    Pool("cpu", 110, 6, range(500, 1200), range(100, 500)),
    Pool("memory", 110, 6, range(50, 200), range(2000, 5000)),
    Pool("pods", 10, 11, range(50, 200), range(100, 500)),
]


def apply(*objects: dict[str, Any]) -> None:
    text = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
    subprocess.run(["kubectl", "apply", "-f", "-"], input=text, text=True, check=True, capture_output=True)


def node(pool: Pool, index: int) -> dict[str, Any]:
    """A pool has one node group for each zone, and a taint. The nodes after the pool's own are a control plane."""
    size = {"cpu": "4", "memory": "16Gi", "pods": str(pool.max_pods)}
    labels = {POOL_LABEL: f"{pool.name}-{ZONES[index % len(ZONES)]}", "pool": pool.name, "type": "fleet"}
    taints = [{"key": "pool", "value": pool.name, "effect": "NoSchedule"}]
    if index >= NODES:
        labels[CONTROL_PLANE] = ""
        taints.append({"key": CONTROL_PLANE, "effect": "NoSchedule"})

    metadata = {"name": f"{pool.name}-{index}", "labels": labels, "annotations": {"kwok.x-k8s.io/node": "fake"}}
    status = {"allocatable": size, "capacity": size}
    return {"apiVersion": "v1", "kind": "Node", "metadata": metadata, "spec": {"taints": taints}, "status": status}


def workload(kind: str, name: str, pool: Pool, requests: dict[str, str]) -> dict[str, Any]:
    container = {"name": "app", "image": "kapr.test/busybox:1", "resources": {"requests": requests}}
    placement = {"nodeSelector": {"pool": pool.name}, "tolerations": [{"key": "pool", "value": pool.name}]}
    pod = {**placement, "terminationGracePeriodSeconds": 0, "containers": [container]}
    spec: dict[str, Any] = {"selector": {"matchLabels": {"app": name}}}
    spec["template"] = {"metadata": {"labels": {"app": name, "pool": pool.name}}, "spec": pod}
    if kind == "Deployment":
        spec["replicas"] = pool.replicas
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def create_pool(pool: Pool, rng: random.Random) -> list[str]:
    """Returns a recommendation for each Deployment, which lowers both requests by 30 to 70%."""
    apply(*(node(pool, index) for index in range(NODES + 1)))
    kubectl("wait", "nodes", "-l", f"pool={pool.name}", "--for=condition=Ready", "--timeout=120s")
    apply(workload("DaemonSet", f"{pool.name}-agent", pool, {"cpu": "200m", "memory": "512Mi"}))
    kubectl("wait", f"daemonset/{pool.name}-agent", f"--for=jsonpath={{.status.numberReady}}={NODES}", "--timeout=120s")

    documents = []
    for index in range(WORKLOADS):
        name = f"{pool.name}-{index}"
        millicores = rng.choice(pool.millicores)
        mebibytes = rng.choice(pool.mebibytes)
        apply(workload("Deployment", name, pool, {"cpu": f"{millicores}m", "memory": f"{mebibytes}Mi"}))

        percent = rng.randint(30, 70)
        requests = {"cpu": f"{millicores * percent // 100}m", "memory": f"{mebibytes * percent // 100}Mi"}
        reference = {"apiVersion": "apps/v1", "kind": "Deployment", "name": name}
        spec = {"workload": reference, "containers": [{"name": "app", "requests": requests}]}
        header = {"apiVersion": "kapr.dev/v1alpha1", "kind": "Recommendation", "metadata": {"name": name}}
        documents.append(json.dumps({**header, "spec": spec}))
    return documents


def kapr(*arguments: str, stdin: str) -> str:
    command = [os.environ["KAPR_BENCH_BINARY"], *arguments]
    return subprocess.run(command, input=stdin, stdout=subprocess.PIPE, text=True, check=True, timeout=TIMEOUT_SECONDS).stdout


def is_settled(pool: Pool) -> bool:
    """Waits until all pods of the pool run, or the scheduler has refused one."""
    deadline = time.monotonic() + 120
    while time.monotonic() < deadline:
        pods = json.loads(kubectl("get", "pods", "-l", f"pool={pool.name}", "-o", "json"))["items"]
        live = [pod["status"] for pod in pods if "deletionTimestamp" not in pod["metadata"]]
        if any(one.get("reason") == "Unschedulable" for status in live for one in status.get("conditions", [])):
            return False
        if sum(status["phase"] == "Running" for status in live) == NODES + WORKLOADS * pool.replicas:
            return True
        time.sleep(0.3)
    raise TimeoutError(f"the pods of pool {pool.name} have not settled")


def drain(pool: Pool) -> int:
    """Returns the number of nodes that were emptied before a pod stayed Pending."""
    for index in range(NODES):
        kubectl("drain", f"{pool.name}-{index}", "--ignore-daemonsets", "--timeout=120s")
        if not is_settled(pool):
            return index
    return NODES


def check_bound(seed: int) -> None:
    rng = random.Random(seed)
    values = "\n---\n".join(document for pool in POOLS for document in create_pool(pool, rng))
    assert all(is_settled(pool) for pool in POOLS), "the first requests do not fit; try another seed"

    text = kapr("plan", "-f", "-", "-o", "markdown", stdin=values)
    kapr("rollout", "-f", "-", "--steps=100%", "--pause=0s", "--min-ready=0s", "--persist=adopt", "--yes", stdin=values)
    for pool in POOLS:
        row = re.search(rf"^\| `{pool.name}-a, [^`]*` \| {NODES} \|.* \| (?:at most )?(\d+).* \|$", text, re.MULTILINE)
        assert row, text
        emptied = drain(pool)
        print(f"{row[0]} emptied: {emptied}")
        assert emptied <= int(row[1]), "more nodes were emptied than the bound allows"


def measure_cost() -> None:
    with subprocess.Popen(["kubectl", "proxy", "--port=0"], stdout=subprocess.PIPE, text=True) as proxy:
        try:
            assert proxy.stdout
            create_workloads(f"http://{proxy.stdout.readline().split()[-1]}", replicas=20)
        finally:
            proxy.terminate()

    plan = [os.environ["KAPR_BENCH_BINARY"], "plan", "deployment/app-0", "-n", "team-0", "--set", "requests.cpu=5m"]
    commands = [plan, [*plan, "-o", "markdown"], ["kubectl", "get", "pods", "-A"]]
    rounds = [[measure(command) for command in commands] for _ in range(ROUNDS)]
    for command, costs in zip(commands, zip(*rounds)):
        seconds = statistics.median(cost.seconds for cost in costs)
        print(f"{' '.join(command[1:])}: {seconds:.2f} s, {max(cost.heap_mb for cost in costs):.0f} MB of heap")


if __name__ == "__main__":
    if sys.argv[1] == "--cost":
        measure_cost()
    else:
        check_bound(int(sys.argv[1]))
