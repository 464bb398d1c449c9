"""Access to the benchmark's cluster: kubectl, kapr, a pod cache, and a namespace for each run."""

import asyncio
import collections
import contextlib
import hashlib
import json
import os
import pathlib
import secrets
import subprocess
import sys
import time

# The shortest window that preflight accepts with the default collection lag.
LOOKBACK_SECONDS = 120
# The timeout leaves room for one more window after an inconclusive one.
ANALYSIS_FLAGS = ["--analyze=auto", f"--lookback={LOOKBACK_SECONDS}s", "--analysis-timeout=130s"]
# Leaves a full baseline window after the pods have started and Prometheus has discovered them.
WARM_UP_SECONDS = LOOKBACK_SECONDS + 35
# What new workloads leave free on the node, for trial pods and rollbacks.
RESERVE = {"cpu": "160m", "memory": "3Gi"}
# With more pods on two shared cores, probes and scrapes time out.
MAX_PODS = 45
UNITS = {"": 1, "m": 0.001, "Ki": 1 << 10, "Mi": 1 << 20, "Gi": 1 << 30}


async def execute(*command, stdin=""):
    process = await asyncio.create_subprocess_exec(
        *command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    try:
        stdout, stderr = await process.communicate(stdin.encode())
    except asyncio.CancelledError:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        await process.wait()
        raise
    return subprocess.CompletedProcess(command, process.returncode, stdout.decode(), stderr.decode())


async def kubectl(*arguments, manifest=None):
    result = await execute("kubectl", *arguments, stdin=json.dumps(manifest))
    if result.returncode:
        raise RuntimeError(f"kubectl {' '.join(arguments)}: {result.stderr.strip()}")
    return result.stdout


def amount(quantity: str) -> float:
    number = quantity.rstrip("mKMGi")
    return int(number) * UNITS[quantity[len(number):]]


async def run_concurrently(limit, jobs):
    """Calls the async functions, `limit` at a time. If cancelled, waits until those in flight have cleaned up."""
    slots = asyncio.Semaphore(limit)

    async def run(job):
        async with slots:
            return await job()

    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(run(job)) for job in jobs]
    return [task.result() for task in tasks]


def load_results(results, part):
    return {path.stem: json.loads(path.read_text()) for path in sorted(results.glob(f"{part}/*.json"))}


def is_ready(pod):
    conditions = pod["status"].get("conditions", [])
    return "deletionTimestamp" not in pod["metadata"] and any(
        condition["type"] == "Ready" and condition["status"] == "True" for condition in conditions)


class Environment:
    def __init__(self, results, binary):
        self.results, self.binary = results, binary
        self.binary_digest = hashlib.sha256(pathlib.Path(binary).read_bytes()).hexdigest()[:12]
        self.prometheus_url = os.environ["PROMETHEUS_URL"]
        self.pods = collections.defaultdict(dict)  # By namespace and name.
        # Starting a pod costs far more CPU than serving, so workloads start one at a time.
        self.starting = asyncio.Lock()
        self.replicas: dict[str, int] = {}  # By namespace.

    @staticmethod
    def join_node_cgroup():
        """Gives this process the node's CPU priority, so that other work on the machine does not show as latency."""
        cgroup = pathlib.Path(os.environ["KAPR_TEST_CLUSTER"], "system-cgroup").read_text().strip()
        pathlib.Path(cgroup, "cgroup.procs").write_text(str(os.getpid()))

    async def run_cached(self, part, name, inputs, rerun, function, *arguments):
        """Stores the result of `function`, unless one exists for the same inputs. Returns whether there is a result."""
        path = self.results / part / f"{name}.json"
        if path.exists() and not rerun and json.loads(path.read_text())["inputs"] == inputs:
            return True
        path.parent.mkdir(exist_ok=True)
        path.unlink(missing_ok=True)
        started = time.time()
        try:
            result = await function(self, *arguments)
        except RuntimeError as error:
            print(f"{part} {name}: no result: {error}", file=sys.stderr, flush=True)
            return False
        metadata = {"inputs": inputs, "binary": self.binary_digest, "started": started, "ended": time.time(), "load": os.getloadavg()[0]}
        path.write_text(json.dumps({**metadata, **result}, indent=1))
        details = [f"{key}={result[key]}" for key in ("exitCode", "exposed", "client") if key in result]
        print(part, name, *details, file=sys.stderr, flush=True)
        return True

    async def watch_pods(self):
        while True:
            process = await asyncio.create_subprocess_exec(
                "kubectl", "get", "--raw", "/api/v1/pods?watch=1&timeoutSeconds=86400", stdout=subprocess.PIPE, limit=1 << 20)
            try:
                async for line in process.stdout:
                    event = json.loads(line)
                    metadata = event["object"]["metadata"]
                    if event["type"] == "DELETED":
                        self.pods[metadata["namespace"]].pop(metadata["name"], None)
                    elif event["type"] != "ERROR":
                        self.pods[metadata["namespace"]][metadata["name"]] = event["object"]
            finally:
                with contextlib.suppress(ProcessLookupError):
                    process.terminate()
                await process.wait()
            await asyncio.sleep(1)

    def ready_pods(self, namespace):
        return [pod for pod in self.pods[namespace].values() if is_ready(pod)]

    async def wait_until_ready(self, namespace, seconds):
        """Returns whether all replicas became ready in time."""
        deadline = time.monotonic() + seconds
        while len(self.ready_pods(namespace)) < self.replicas[namespace] and time.monotonic() < deadline:
            await asyncio.sleep(0.5)
        return len(self.ready_pods(namespace)) >= self.replicas[namespace]

    async def wait_for_room(self, requests: dict[str, str], replicas: int) -> None:
        """Waits until the real node can take these pods and still has its reserve."""
        allocatable = json.loads(await kubectl("get", "node", "localhost", "-o=json"))["status"]["allocatable"]

        def running() -> list[dict]:
            return [pod for pods in self.pods.values() for pod in pods.values() if pod["spec"].get("nodeName") == "localhost"]

        def fits(resource: str) -> bool:
            used = sum(amount(pod["spec"]["containers"][0]["resources"]["requests"][resource]) for pod in running())
            return not used or used + replicas * amount(requests[resource]) + amount(RESERVE[resource]) <= amount(allocatable[resource])

        while len(running()) + replicas > MAX_PODS or not all(map(fits, RESERVE)):
            await asyncio.sleep(1)

    @contextlib.asynccontextmanager
    async def deploy(self, prefix, workload, values=None, node_selector=None, keep_reserve: bool = True):
        """Creates the workload in a new namespace and yields the namespace's name. The pods may not be ready yet."""
        namespace = f"{prefix}-{secrets.token_hex(3)}"
        items = [{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}},
                 workload.deployment(self.results / "programs", values, node_selector)]
        self.replicas[namespace] = workload.replicas
        try:
            async with self.starting:
                if keep_reserve:
                    await self.wait_for_room(workload.resources(values)["requests"], workload.replicas)
                await kubectl("create", "-n", namespace, "-f", "-", manifest={"apiVersion": "v1", "kind": "List", "items": items})
                await self.wait_until_ready(namespace, 10)
            yield namespace
        finally:
            await kubectl("delete", "namespace", namespace, "--wait=false", "--ignore-not-found")

    async def rollout(self, namespace, workload, values, flags):
        """Runs `kubectl kapr rollout` and returns its exit code, JSON events and stderr."""
        result = await execute(self.binary, "rollout", f"deployment/{workload.name}", "-n", namespace, f"--set={values}", "--yes",
                               "-o=json", *flags)
        return {"exitCode": result.returncode, "events": [json.loads(line) for line in result.stdout.splitlines()],
                "stderr": result.stderr}
