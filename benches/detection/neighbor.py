"""CPU request cuts beside a noisy neighbor, on the emulated cgroup v2 node.

That node has only busybox and takes no traffic from the host, so the workloads are queue workers and harm is lost throughput."""

import asyncio
import contextlib
import dataclasses
import json
import pathlib
import statistics
import urllib.parse
import urllib.request

from environment import ANALYSIS_FLAGS, WARM_UP_SECONDS, Environment, kubectl

REQUEST = 80  # Millicores before the cut.
TRUTH_SECONDS = 60
# Milliseconds of CPU for a job, and between the starts of two jobs.
PROFILES = {"batch": (50, 0), "steady": (50, 1000), "light": (10, 2000), "neighbor": (10000, 0)}


@dataclasses.dataclass(frozen=True)
class Worker:
    profile: str
    cut_to: int = 0
    replicas: int = 2
    request: int = REQUEST

    @property
    def name(self) -> str:
        return f"{'single-' if self.replicas == 1 else ''}{self.profile}-{self.cut_to or self.request}m"

    def deployment(self, *_: object) -> dict:
        script = (pathlib.Path(__file__).parent / "programs/worker.sh").read_text()
        container = {"name": "app", "image": "kapr.test/busybox:1", "imagePullPolicy": "Never", "command": ["sh", "-c", script],
                     "env": [{"name": name, "value": str(value)} for name, value in zip(("JOB_MS", "INTERVAL_MS"), PROFILES[self.profile])],
                     "resources": {"requests": {"cpu": f"{self.request}m", "memory": "16Mi"}}}
        pod = {"containers": [container], "terminationGracePeriodSeconds": 1, "automountServiceAccountToken": False}
        labels = {"app": self.name}
        return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": self.name}, "spec": {
            "replicas": self.replicas, "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}}


# The requests of one round and of the neighbor fill the node's one CPU.
NEIGHBOR = Worker("neighbor", replicas=1, request=280)
ROUNDS = [
    [Worker("batch", 10), Worker("steady", 30), Worker("light", 60), Worker("light", 10), Worker("batch", 10, replicas=1)],
    [Worker("batch", 30), Worker("steady", 10), Worker("steady", 60), Worker("light", 30), Worker("light", 30, replicas=1)],
]


def harm(run: dict) -> str | None:
    """The criterion for harm: the pod completes over 20 % fewer jobs than the unchanged pods of its profile at the same time."""
    lost = 1 - run["jobs"] / run["referenceJobs"]
    return f"{100 * lost:.0f} % fewer jobs" if lost > 0.2 else None


def pod_names(environment: Environment, namespace: str) -> list[str]:
    return sorted(pod["metadata"]["name"] for pod in environment.ready_pods(namespace))


def scraped_pods(environment: Environment) -> set[str]:
    query = urllib.parse.urlencode({"query": 'container_last_seen{container="app"}'})
    with urllib.request.urlopen(f"{environment.prometheus_url}/api/v1/query?{query}", timeout=60) as response:
        return {series["metric"]["pod"] for series in json.load(response)["data"]["result"]}


async def wait_until_scraped(environment: Environment, namespace: str) -> None:
    """On a slow node, cAdvisor can miss the labels of a container for good. Such a pod is replaced."""
    for _ in range(3):
        if not await environment.wait_until_ready(namespace, 300):
            break
        for _ in range(15):
            missing = set(pod_names(environment, namespace)) - await asyncio.to_thread(scraped_pods, environment)
            if not missing:
                return
            await asyncio.sleep(2)
        await kubectl("delete", "pod", "-n", namespace, *missing)
    raise RuntimeError(f"the pods of {namespace} are not ready, or have no metrics")


async def resize(environment: Environment, namespace: str, pod: str, millicores: int) -> None:
    patch = {"spec": {"containers": [{"name": "app", "resources": {"requests": {"cpu": f"{millicores}m"}}}]}}
    await kubectl("patch", "pod", pod, "-n", namespace, "--subresource=resize", "--patch", json.dumps(patch))
    for _ in range(120):
        if environment.pods[namespace][pod]["status"]["containerStatuses"][0]["resources"]["requests"]["cpu"] == f"{millicores}m":
            return
        await asyncio.sleep(1)
    raise RuntimeError(f"{pod} was not resized")


async def ground_truth(environment: Environment, namespaces: dict[Worker, str]) -> dict[Worker, dict]:
    """Gives the first pod of each workload the lower request with kubectl, and counts the jobs of all pods."""
    pods = {(worker, index): (namespace, pod) for worker, namespace in namespaces.items()
            for index, pod in enumerate(pod_names(environment, namespace))}
    await asyncio.gather(*(resize(environment, *pod, REQUEST if index else worker.cut_to) for (worker, index), pod in pods.items()))
    await asyncio.sleep(TRUTH_SECONDS)
    logs = await asyncio.gather(*(kubectl("logs", "-n", *pod, f"--since={TRUTH_SECONDS}s") for pod in pods.values()))
    jobs = {key: log.count("job\n") for key, log in zip(pods, logs)}
    return {worker: {"jobs": jobs[worker, 0], "referenceJobs": statistics.mean(
        count for (other, index), count in jobs.items() if index and other.profile == worker.profile)} for worker in namespaces}


async def run_round(environment: Environment, workers: list[Worker]) -> dict:
    async with contextlib.AsyncExitStack() as stack:
        namespaces = {worker: await stack.enter_async_context(environment.deploy(worker.name, worker, keep_reserve=False))
                      for worker in [*workers, NEIGHBOR]}
        await asyncio.gather(*(wait_until_scraped(environment, namespace) for namespace in namespaces.values()))
        await asyncio.gather(*(kubectl("exec", "-n", namespace, pod, "--", "touch", "/go")
                               for namespace in namespaces.values() for pod in pod_names(environment, namespace)))
        del namespaces[NEIGHBOR]
        await asyncio.sleep(WARM_UP_SECONDS)
        flags = [*ANALYSIS_FLAGS, f"--prometheus-url={environment.prometheus_url}", "--steps=1", "--pause=10s"]
        runs = await asyncio.gather(*(environment.rollout(namespaces[worker], worker, f"requests.cpu={worker.cut_to}m", flags)
                                      for worker in workers))
        truth = await ground_truth(environment, namespaces)
        return {"runs": {worker.name: {**truth[worker], **result} for worker, result in zip(workers, runs)}}


async def run(environment: Environment, rerun: bool) -> bool:
    """Runs the rounds that have no cached result. Returns whether all of them produced one."""
    return all([await environment.run_cached("neighbor", f"round-{number}", [worker.name for worker in workers], rerun, run_round, workers)
                for number, workers in enumerate(ROUNDS)])
