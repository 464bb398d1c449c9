"""The load generator. It stands in for a Service and its users, and records what they observe."""

import asyncio
import contextlib
import itertools
import random
import time

from workloads import PORT, REQUESTS_PER_SECOND

TIMEOUT_SECONDS = 2
SUCCESS_PREFIXES = (b"HTTP/1.1 200", b"$", b":")  # HTTP, and Redis string and integer replies.


async def exchange(address, request):
    reader, writer = await asyncio.open_connection(address, PORT)
    with contextlib.closing(writer):
        writer.write(request)
        return (await reader.read()).startswith(SUCCESS_PREFIXES)


class Client:
    """Sends Poisson arrivals to the ready pods in turn, regardless of earlier responses, and never retries.

    A seed fixes the arrival times and the requests, so a changed workload and its reference get the same traffic."""

    def __init__(self, environment, namespace, workload, seed=0):
        self.environment, self.namespace, self.workload = environment, namespace, workload
        self.rng = random.Random(seed)
        self.latencies, self.failures, self.in_flight = [], 0, set()

    async def __aenter__(self):
        self.generator = asyncio.create_task(self.generate())
        return self

    async def __aexit__(self, *_):
        self.generator.cancel()
        await asyncio.gather(*self.in_flight)

    async def generate(self):
        due = time.monotonic()
        for number in itertools.count():
            due += self.rng.expovariate(REQUESTS_PER_SECOND * self.workload.replicas)
            await asyncio.sleep(due - time.monotonic())
            task = asyncio.create_task(self.send(number, self.workload.traffic(self.rng)))
            self.in_flight.add(task)
            task.add_done_callback(self.in_flight.discard)

    async def send(self, number, request):
        addresses = sorted(pod["status"]["podIP"] for pod in self.environment.ready_pods(self.namespace))
        started, succeeded = time.monotonic(), False
        with contextlib.suppress(OSError, asyncio.TimeoutError):
            if addresses:
                succeeded = await asyncio.wait_for(exchange(addresses[number % len(addresses)], request), TIMEOUT_SECONDS)
        if succeeded:
            self.latencies.append(time.monotonic() - started)
        else:
            self.failures += 1

    def summary(self):
        """Request counts, and percentiles of the successful requests in milliseconds."""
        latencies = sorted(self.latencies)
        percentiles = {f"p{rank}": round(1000 * latencies[len(latencies) * rank // 100], 1) for rank in (50, 95, 99) if latencies}
        return {"requests": len(latencies) + self.failures, "failures": self.failures, **percentiles}
