"""The false failure rate: records unchanged workloads, then replays each window of the recording to a real rollout.

The rollout resizes a pod on a simulated node. A proxy answers its queries from the recording, so kapr's own queries, evaluators and
confirmation rule decide."""

import asyncio
import contextlib
import dataclasses
import functools
import json
import re
import time
import urllib.error
import urllib.parse
import urllib.request

from client import Client
from environment import ANALYSIS_FLAGS, LOOKBACK_SECONDS, WARM_UP_SECONDS, execute, load_results, run_concurrently
from workloads import WORKLOADS

# Workload, CPU limit in millicores, and memory limit in MiB. Two are always throttled, and "invoices" always has errors.
RECORDED = [("catalog", 500, 256), ("catalog", 40, 256), ("exporter", 250, 128), ("orders", 100, 192), ("invoices", 400, 192),
            ("billing", 500, 384), ("gateway", 250, 128), ("inventory", 500, 768)]
# Reserved at the end of the recording: the settle gate, and a confirmation or the retries.
ROLLOUT_SECONDS = 330
RUNS_PER_BATCH = 6
PARALLEL_BATCHES = 64


def resources(cpu: int, memory: int, extra: int = 0) -> str:
    return f"requests.cpu={10 + extra}m,requests.memory=64Mi,limits.cpu={cpu + extra}m,limits.memory={memory + extra}Mi"


def pod_identities(environment, namespace):
    """Each pod's name and UID. kapr matches the UID against the cgroup path of a series."""
    return sorted([name, pod["metadata"]["uid"]] for name, pod in environment.pods[namespace].items())


async def record_workload(environment, seed, minutes):
    name, cpu, memory = RECORDED[seed]
    workload = WORKLOADS[name]
    async with environment.deploy("recording", workload, resources(cpu, memory)) as namespace:
        if not await environment.wait_until_ready(namespace, 120):
            raise RuntimeError(f"{name} did not become ready")
        pods, start = pod_identities(environment, namespace), time.time()
        async with Client(environment, namespace, workload, seed) as client:
            await asyncio.sleep(60 * minutes)
        return {"workload": name, "cpu": cpu, "memory": memory, "namespace": namespace, "pods": pods, "start": int(start),
                "end": int(time.time()), "client": client.summary()}


async def record(environment, minutes, rerun):
    path = environment.results / "recording.json"
    if rerun or not path.exists():
        jobs = [functools.partial(record_workload, environment, seed, minutes) for seed in range(len(RECORDED))]
        recordings = await run_concurrently(len(jobs), jobs)
        path.write_text(json.dumps(recordings, indent=1))


@dataclasses.dataclass
class Proxy:
    """Answers one rollout's queries from the recording, translating names and times in both directions."""

    upstream: str
    names: dict  # The recorded namespace, pod names and UIDs, by those that the rollout sees.
    start: int  # The recorded time of the first query. From there, the recording plays in real time.
    first_query: float = None
    early_checks: set[float] = dataclasses.field(default_factory=set)  # The times of queries for less than the full window.

    def query(self, form):
        if "time" not in form:
            return 200, self.post(form)[1]
        at = float(form["time"])
        self.first_query = self.first_query or at
        recorded_at = self.start + at - self.first_query
        window = re.search(r"\[(\d+)(m?s)\]", form["query"])
        if window and int(window[1]) / (1000 if window[2] == "ms" else 1) < LOOKBACK_SECONDS:
            self.early_checks.add(at)
        status, body = self.post({**form, "query": rename(form["query"], self.names), "time": f"{recorded_at:.3f}"})
        response = json.loads(rename(body, {recorded: name for name, recorded in self.names.items()}))
        for series in response.get("data", {}).get("result", []):
            for point in series.get("values") or [series["value"]]:
                point[0] = round(point[0] + at - recorded_at, 3)
        return status, json.dumps(response)

    def post(self, form):
        try:
            response = urllib.request.urlopen(f"{self.upstream}/api/v1/query", urllib.parse.urlencode(form).encode(), timeout=60)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            return response.status, response.read().decode()

    async def serve(self, reader, writer):
        with contextlib.closing(writer):
            headers = await reader.readuntil(b"\r\n\r\n")
            body = await reader.readexactly(int(re.search(rb"(?i)content-length: (\d+)", headers)[1]))
            status, response = await asyncio.to_thread(self.query, dict(urllib.parse.parse_qsl(body.decode())))
            writer.write(f"HTTP/1.1 {status} \r\nContent-Type: application/json\r\nConnection: close\r\n\r\n{response}".encode())
            await writer.drain()


def rename(text, names):
    return re.sub("|".join(map(re.escape, names)), lambda match: names[match[0]], text)


async def replay_window(environment, namespace, recording, index, values):
    # In each window, the recorded pods take turns as the canary.
    rotation = index % len(recording["pods"])
    recorded_pods = recording["pods"][rotation:] + recording["pods"][:rotation]
    names = {namespace: recording["namespace"]}
    for identity, recorded_identity in zip(pod_identities(environment, namespace), recorded_pods):
        names.update(zip(identity, recorded_identity))
    workload = WORKLOADS[recording["workload"]]
    proxy = Proxy(environment.prometheus_url, names, start_times(recording)[index])
    async with await asyncio.start_server(proxy.serve, "127.0.0.1") as server:
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        flags = [*ANALYSIS_FLAGS, f"--prometheus-url={url}", "--steps=1", "--pause=10s"]
        run = await environment.rollout(namespace, workload, values, flags)
    if run["exitCode"] not in (0, 3):
        await execute(environment.binary, "abort", f"deployment/{workload.name}", "-n", namespace, "--yes")
    if not any(event["kind"] == "Looked" for event in run["events"]):
        raise RuntimeError(f"exit code {run['exitCode']} before any measurement: {run['stderr'].strip()}")
    return {"names": names, "earlyChecks": len(proxy.early_checks), **run}


def start_times(recording: dict) -> list[int]:
    """The recorded time at which each rollout starts: one for each window and pod. Successive windows overlap by half."""
    starts = range(recording["start"] + WARM_UP_SECONDS, recording["end"] - ROLLOUT_SECONDS, LOOKBACK_SECONDS // 2)
    return [start for start in starts for _ in recording["pods"]]


def window_name(recording, index):
    return f"{recording['workload']}-{recording['cpu']}m-{recording['start']}.{index:03}"


async def replay_batch(environment, recording, indexes):
    """Replays windows one after another on one simulated workload, which costs far less than a workload for each."""
    workload, cpu, memory = WORKLOADS[recording["workload"]], recording["cpu"], recording["memory"]
    # Each rollout lowers the CPU request and both limits by one unit towards the recorded ones, so that `auto` selects every evaluator.
    initial = resources(cpu, memory, len(indexes))
    async with environment.deploy("replay", workload, initial, {"type": "fleet"}, keep_reserve=False) as namespace:
        if not await environment.wait_until_ready(namespace, 300):
            raise RuntimeError("the simulated pods did not become ready")
        await asyncio.sleep(WARM_UP_SECONDS)  # A pod that is younger than the window has no baseline.
        complete = True
        for index, remaining in zip(indexes, reversed(range(len(indexes)))):
            name, values = window_name(recording, index), resources(cpu, memory, remaining)
            complete &= await environment.run_cached(
                "replay", name, start_times(recording)[index], True, replay_window, namespace, recording, index, values)
        return complete


async def replay(environment, rerun):
    """Replays the windows that have no cached result. Returns whether all of them produced one."""
    cached = {} if rerun else {name: run["inputs"] for name, run in load_results(environment.results, "replay").items()}
    jobs = []
    for recording in json.loads((environment.results / "recording.json").read_text()):
        indexes = [index for index, at in enumerate(start_times(recording)) if cached.get(window_name(recording, index)) != at]
        jobs += [functools.partial(replay_batch, environment, recording, indexes[start:start + RUNS_PER_BATCH])
                 for start in range(0, len(indexes), RUNS_PER_BATCH)]
    return all(await run_concurrently(PARALLEL_BATCHES, jobs))
