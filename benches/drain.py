"""Empties a simulated node with `kubectl drain` and with `evict`. Run it with `benches/run drain`.

A simulated pod is ready at once, so a scheduling gate stands for its startup.
"""

import json
import os
import subprocess
import sys
import threading
import time
import urllib.request
from typing import Any

DEPLOYMENTS = int(sys.argv[1]) if sys.argv[1:] else 50
STARTUP_SECONDS = 10
ROUNDS = 3
TIMEOUT_SECONDS = 600
NAMESPACE = "drain"


def kubectl(*arguments: str, stdin: str = "") -> str:
    return subprocess.check_output(["kubectl", *arguments], input=stdin, text=True, timeout=TIMEOUT_SECONDS)


def deployment(name: str) -> dict[str, Any]:
    labels = {"app": name}
    pod = {
        "containers": [{"name": "app", "image": "kapr.test/busybox:1"}],
        "schedulingGates": [{"name": "kapr.test/startup"}],
    }
    spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}


class PodWatch:
    """Starts each pod after its startup time, and adds up the time in which a Deployment has no ready pod."""

    def __init__(self, proxy: str) -> None:
        self.url = f"http://{proxy}/api/v1/namespaces/{NAMESPACE}/pods"
        self.changed = threading.Condition()
        self.ready: dict[str, Any] = {}
        self.downtime = 0.0
        self.last_event = time.monotonic()
        threading.Thread(target=self.watch, daemon=True).start()

    def watch(self) -> None:
        version = ""
        # The server may end a watch at any time.
        while True:
            for line in urllib.request.urlopen(f"{self.url}?watch=true&resourceVersion={version}"):
                event = json.loads(line)
                version = event["object"]["metadata"]["resourceVersion"]
                with self.changed:
                    self.record(event["type"], event["object"])
                    self.changed.notify_all()

    def record(self, change: str, pod: dict[str, Any]) -> None:
        now = time.monotonic()
        serving = {one["metadata"]["labels"]["app"] for one in self.ready.values()}
        self.downtime += (DEPLOYMENTS - len(serving)) * (now - self.last_event)
        self.last_event = now

        name = pod["metadata"]["name"]
        is_deleted = change == "DELETED" or "deletionTimestamp" in pod["metadata"]
        conditions = {one["type"]: one["status"] for one in pod["status"].get("conditions", [])}
        if conditions.get("Ready") == "True" and not is_deleted:
            self.ready[name] = pod
        else:
            self.ready.pop(name, None)
        if change == "ADDED":
            threading.Timer(STARTUP_SECONDS, self.start, [name]).start()

    def start(self, name: str) -> None:
        patch = b'{"spec": {"schedulingGates": null}}'
        headers = {"Content-Type": "application/merge-patch+json"}
        request = urllib.request.Request(f"{self.url}/{name}", patch, headers, method="PATCH")
        urllib.request.urlopen(request, timeout=TIMEOUT_SECONDS).close()

    def wait_until_all_on(self, node: str) -> float:
        """Returns the downtime since the last call."""

        def has_all() -> bool:
            return [pod["spec"]["nodeName"] for pod in self.ready.values()] == [node] * DEPLOYMENTS

        with self.changed:
            if not self.changed.wait_for(has_all, TIMEOUT_SECONDS):
                raise TimeoutError(f"the pods are not all ready on {node}")
            downtime, self.downtime = self.downtime, 0.0
        return downtime


def children_cpu() -> float:
    times = os.times()
    return times.children_user + times.children_system


def compare(watch: PodWatch) -> None:
    full, empty = kubectl("get", "nodes", "-o", "jsonpath={.items[*].metadata.name}").split()
    kubectl("cordon", empty)
    kubectl("create", "namespace", NAMESPACE)
    manifests = "".join(json.dumps(deployment(f"app-{index}")) for index in range(DEPLOYMENTS))
    kubectl("create", "-n", NAMESPACE, "-f", "-", stdin=manifests)
    watch.wait_until_all_on(full)

    commands = {
        "kubectl drain": ["kubectl", "drain"],
        "evict": [os.environ["KAPR_BENCH_BINARY"], "evict", "--yes", "--node"],
    }
    for label, command in list(commands.items()) * ROUNDS:
        kubectl("uncordon", empty)
        kubectl("cordon", full)
        start = time.monotonic()
        cpu_before = children_cpu()
        subprocess.run([*command, full], check=True, capture_output=True, timeout=TIMEOUT_SECONDS)
        duration = time.monotonic() - start
        downtime = watch.wait_until_all_on(empty)
        cost = f"{duration:.1f} s and {children_cpu() - cpu_before:.2f} s of CPU"
        print(f"{label}: took {cost}; {downtime:.1f} s without a ready pod, over all Deployments", flush=True)
        full, empty = empty, full


def main() -> None:
    with subprocess.Popen(["kubectl", "proxy", "--port=0"], stdout=subprocess.PIPE, text=True) as proxy:
        try:
            assert proxy.stdout
            compare(PodWatch(proxy.stdout.readline().split()[-1]))
        finally:
            proxy.terminate()


if __name__ == "__main__":
    main()
