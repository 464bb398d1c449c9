"""Access to the benchmark's cluster: kubectl, Prometheus, a pod cache, and a namespace for each workload."""

import asyncio
import collections
import contextlib
import json
import os
import pathlib
import subprocess
import time
import urllib.parse
import urllib.request
from collections.abc import AsyncIterator


async def kubectl(*arguments: str, manifest: dict | None = None) -> str:
    result = await asyncio.to_thread(subprocess.run, ["kubectl", *arguments], input=json.dumps(manifest), capture_output=True, text=True)
    if result.returncode:
        raise RuntimeError(f"kubectl {' '.join(arguments)}: {result.stderr.strip()}")
    return result.stdout


async def query(expression: str) -> list[dict]:
    url = f"{os.environ['PROMETHEUS_URL']}/api/v1/query?{urllib.parse.urlencode({'query': expression})}"
    with await asyncio.to_thread(urllib.request.urlopen, url, timeout=60) as response:
        return json.load(response)["data"]["result"]


def is_ready(pod: dict) -> bool:
    conditions = pod["status"].get("conditions", [])
    return "deletionTimestamp" not in pod["metadata"] and any(
        condition["type"] == "Ready" and condition["status"] == "True" for condition in conditions)


def status_of(pod: dict) -> dict:
    """The parts of a pod's status that a rollout reads."""
    container = (pod["status"].get("containerStatuses") or [{}])[0]
    conditions = [condition for condition in pod["status"].get("conditions", []) if condition["type"].startswith("PodResize")]
    ended = container.get("state", {}).get("terminated") or container.get("lastState", {}).get("terminated", {})
    return {"ready": is_ready(pod), "running": "running" in container.get("state", {}), "restarts": container.get("restartCount", 0),
            "lastTermination": ended.get("reason"), "resources": container.get("resources"),
            "resize": [{key: condition.get(key) for key in ("type", "reason", "message")} for condition in conditions]}


class Environment:
    def __init__(self) -> None:
        self.pods: dict[str, dict[str, dict]] = collections.defaultdict(dict)  # By namespace and name.
        self.statuses: dict[str, list[tuple[float, dict]]] = collections.defaultdict(list)  # Each change, by pod name.

    @staticmethod
    def join_node_cgroup() -> None:
        """Gives this process the node's CPU priority, so that other work on the machine does not show as latency."""
        cgroup = pathlib.Path(os.environ["KAPR_TEST_CLUSTER"], "system-cgroup").read_text().strip()
        pathlib.Path(cgroup, "cgroup.procs").write_text(str(os.getpid()))

    def observe(self, event: dict) -> None:
        pod, metadata = event["object"], event["object"]["metadata"]
        if event["type"] == "DELETED":
            self.pods[metadata["namespace"]].pop(metadata["name"], None)
        elif event["type"] != "ERROR":
            self.pods[metadata["namespace"]][metadata["name"]] = pod
            statuses, status = self.statuses[metadata["name"]], status_of(pod)
            if not statuses or statuses[-1][1] != status:
                statuses.append((time.time(), status))

    async def watch_pods(self) -> None:
        while True:
            process = await asyncio.create_subprocess_exec(
                "kubectl", "get", "--raw", "/api/v1/pods?watch=1&timeoutSeconds=86400", stdout=subprocess.PIPE, limit=1 << 20)
            try:
                async for line in process.stdout:
                    self.observe(json.loads(line))
            finally:
                with contextlib.suppress(ProcessLookupError):
                    process.terminate()
                await process.wait()
            await asyncio.sleep(1)

    def ready_pods(self, namespace: str) -> list[str]:
        return sorted(name for name, pod in self.pods[namespace].items() if is_ready(pod))

    async def wait_until_ready(self, namespace: str, replicas: int, seconds: int) -> bool:
        deadline = time.monotonic() + seconds
        while len(self.ready_pods(namespace)) < replicas and time.monotonic() < deadline:
            await asyncio.sleep(0.5)
        return len(self.ready_pods(namespace)) >= replicas

    @contextlib.asynccontextmanager
    async def deploy(self, namespace: str, deployment: dict) -> AsyncIterator[None]:
        """Creates the Deployment in a new namespace. Its pods may not be ready yet."""
        items = [{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}, deployment]
        await kubectl("create", "-n", namespace, "-f", "-", manifest={"apiVersion": "v1", "kind": "List", "items": items})
        try:
            yield
        finally:
            await kubectl("delete", "namespace", namespace, "--wait=false")
