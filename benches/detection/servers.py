"""Records the changes to the servers, on a real node."""

import asyncio
import contextlib
import pathlib

from cases import CASES
from client import Client
from environment import Environment
from recording import AFTER_SECONDS, BEFORE_SECONDS, Recording
from workloads import WORKLOADS, Workload

CONTROL_PODS = 2


async def record_workload(environment: Environment, workload: Workload, container: dict, changes: list[dict]) -> None:
    recording = Recording(environment, workload.name, container, changes, environment.ready_pods(workload.name))
    async with contextlib.AsyncExitStack() as stack:
        clients = {pod: await stack.enter_async_context(Client(environment, workload.name, pod, workload, seed))
                   for seed, pod in enumerate(recording.pods)}
        await asyncio.sleep(BEFORE_SECONDS)
        before = {pod: client.take_summary() for pod, client in clients.items()}
        await recording.resize()
        await asyncio.sleep(AFTER_SECONDS)
    await recording.save({pod: {"before": before[pod], "after": client.take_summary()} for pod, client in clients.items()})


async def record(environment: Environment, names: list[str], programs: pathlib.Path) -> None:
    async with contextlib.AsyncExitStack() as stack:
        batch = []
        # Starting a pod costs far more CPU than serving, so all start before the first is recorded.
        for workload in map(WORKLOADS.get, names):
            changes = [{"name": case.name, "kind": case.kind, "values": case.values} for case in CASES if case.workload is workload]
            replicas = len(changes) + CONTROL_PODS
            deployment = workload.deployment(programs, replicas)
            await stack.enter_async_context(environment.deploy(workload.name, deployment))
            if not await environment.wait_until_ready(workload.name, replicas, 180):
                raise RuntimeError(f"{workload.name} did not become ready; does the batch fit on the node?")
            batch.append((workload, deployment["spec"]["template"]["spec"]["containers"][0], changes))
        await asyncio.gather(*(record_workload(environment, *arguments) for arguments in batch))
