"""The load generator. It stands in for the users of one pod, and records what they observe."""

import asyncio
import contextlib
import random
import time

from environment import Environment, is_ready
from workloads import PORT, REQUESTS_PER_SECOND, Workload

TIMEOUT_SECONDS = 2
SUCCESS_PREFIXES = (b"HTTP/1.1 200", b"$", b":")  # HTTP, and Redis string and integer replies.


async def exchange(address: str, request: bytes) -> bool:
    reader, writer = await asyncio.open_connection(address, PORT)
    with contextlib.closing(writer):
        writer.write(request)
        return (await reader.read()).startswith(SUCCESS_PREFIXES)


def summarize(milliseconds: list[float], failures: int = 0) -> dict:
    """Counts of requests or jobs, and percentiles of the successful ones."""
    ordered = sorted(milliseconds)
    percentiles = {f"p{rank}": round(ordered[len(ordered) * rank // 100], 1) for rank in (50, 95, 99) if ordered}
    return {"requests": len(ordered) + failures, "failures": failures, **percentiles}


class Client:
    """Sends Poisson arrivals to a pod, regardless of earlier responses, and never retries. A request fails while the pod is not ready."""

    def __init__(self, environment: Environment, namespace: str, pod: str, workload: Workload, seed: int) -> None:
        self.pods, self.pod, self.workload = environment.pods[namespace], pod, workload
        self.rng = random.Random(seed)
        self.milliseconds: list[float] = []
        self.failures = 0
        self.in_flight: set[asyncio.Task] = set()

    async def __aenter__(self) -> "Client":
        self.generator = asyncio.create_task(self.generate())
        return self

    async def __aexit__(self, *_: object) -> None:
        self.generator.cancel()
        await asyncio.gather(*self.in_flight)

    async def generate(self) -> None:
        due = time.monotonic()
        while True:
            due += self.rng.expovariate(REQUESTS_PER_SECOND)
            await asyncio.sleep(due - time.monotonic())
            task = asyncio.create_task(self.send(self.workload.traffic(self.rng)))
            self.in_flight.add(task)
            task.add_done_callback(self.in_flight.discard)

    async def send(self, request: bytes) -> None:
        pod, started, succeeded = self.pods.get(self.pod), time.monotonic(), False
        with contextlib.suppress(OSError, asyncio.TimeoutError):
            if pod and is_ready(pod):
                succeeded = await asyncio.wait_for(exchange(pod["status"]["podIP"], request), TIMEOUT_SECONDS)
        if succeeded:
            self.milliseconds.append(1000 * (time.monotonic() - started))
        else:
            self.failures += 1

    def take_summary(self) -> dict:
        """What the client observed since the last call."""
        summary = summarize(self.milliseconds, self.failures)
        self.milliseconds, self.failures = [], 0
        return summary
