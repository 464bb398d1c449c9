"""Records CPU request cuts beside a noisy neighbor, on the emulated cgroup v2 node.

That node has only busybox and takes no traffic from the host, so the workloads are queue workers that log how long each job took."""

import asyncio
import contextlib
import dataclasses
import pathlib

from client import summarize
from environment import Environment, kubectl, query
from recording import AFTER_SECONDS, BEFORE_SECONDS, Recording


@dataclasses.dataclass(frozen=True)
class Worker:
    name: str
    job_ms: int  # Of CPU time.
    interval_ms: int  # Between the starts of two jobs.
    cuts: tuple[int, ...] = ()  # Millicores, like `request`.
    request: int = 80

    @property
    def replicas(self) -> int:
        return len(self.cuts) + 1

    def container(self) -> dict:
        script = (pathlib.Path(__file__).parent / "programs/worker.sh").read_text()
        return {"name": "app", "image": "kapr.test/busybox:1", "imagePullPolicy": "Never", "command": ["sh", "-c", script],
                "env": [{"name": "JOB_MS", "value": str(self.job_ms)}, {"name": "INTERVAL_MS", "value": str(self.interval_ms)}],
                "resources": {"requests": {"cpu": f"{self.request}m", "memory": "16Mi"}}}

    def deployment(self) -> dict:
        pod = {"containers": [self.container()], "terminationGracePeriodSeconds": 1, "automountServiceAccountToken": False}
        labels = {"app": self.name}
        return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": self.name}, "spec": {
            "replicas": self.replicas, "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}}


# Together, their requests fill the node's one CPU.
WORKERS = [Worker("batch", 50, 0, (10, 30)), Worker("steady", 50, 1000, (10, 30, 60)), Worker("light", 10, 2000, (10, 30, 60))]
NEIGHBOR = Worker("neighbor", 10000, 0, request=120)


async def wait_until_scraped(environment: Environment, worker: Worker) -> None:
    """On a slow node, cAdvisor can miss the labels of a container for good. Such a pod is replaced."""
    for _ in range(3):
        if not await environment.wait_until_ready(worker.name, worker.replicas, 300):
            break
        for _ in range(15):
            scraped = {series["metric"]["pod"] for series in await query('container_last_seen{container="app"}')}
            missing = set(environment.ready_pods(worker.name)) - scraped
            if not missing:
                return
            await asyncio.sleep(2)
        await kubectl("delete", "pod", "-n", worker.name, *missing)
    raise RuntimeError(f"the pods of {worker.name} are not ready, or have no metrics")


async def jobs(recording: Recording, seconds: int) -> dict[str, dict]:
    """The jobs that each pod completed in the last `seconds`."""
    logs = await asyncio.gather(*(kubectl("logs", "-n", recording.name, pod, f"--since={seconds}s") for pod in recording.pods))
    return {pod: summarize([int(line) for line in log.splitlines() if line.isdigit()]) for pod, log in zip(recording.pods, logs)}


async def record_worker(environment: Environment, worker: Worker) -> None:
    changes = [{"name": f"{worker.name}-{cut}m", "kind": "CPU request cut on a full node", "values": f"requests.cpu={cut}m"}
               for cut in worker.cuts]
    recording = Recording(environment, worker.name, {**worker.container(), "command": ["sh"]}, changes, environment.ready_pods(worker.name))
    await asyncio.sleep(BEFORE_SECONDS)
    before = await jobs(recording, BEFORE_SECONDS)
    await recording.resize()
    await asyncio.sleep(AFTER_SECONDS)
    after = await jobs(recording, AFTER_SECONDS)
    await recording.save({pod: {"before": before[pod], "after": after[pod]} for pod in recording.pods})


async def record(environment: Environment) -> None:
    async with contextlib.AsyncExitStack() as stack:
        for worker in [*WORKERS, NEIGHBOR]:
            await stack.enter_async_context(environment.deploy(worker.name, worker.deployment()))
            await wait_until_scraped(environment, worker)
        await asyncio.gather(*(kubectl("exec", "-n", worker.name, pod, "--", "touch", "/go")
                               for worker in [*WORKERS, NEIGHBOR] for pod in environment.ready_pods(worker.name)))
        await asyncio.sleep(10)  # As long as the workers pause.
        await asyncio.gather(*(record_worker(environment, worker) for worker in WORKERS))
