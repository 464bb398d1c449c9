"""`benches/run stores`: the same histories in Prometheus and VictoriaMetrics must give the same, right values.

KAPR_BENCH_VICTORIA is the executable of a single-node VictoriaMetrics. See benches/README.md."""

import contextlib
import itertools
import json
import math
import pathlib
import random
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from typing import Optional

import harness
import tsdb
from profiles import MIB

NAMESPACE = "stores"
STEP, HOUR, DAY = 60, 3600, 86400
SPAN = 7 * DAY
OOM_KILLED = {"reason": "OOMKilled"}
RESOURCES = {"requests": {"cpu": "2", "memory": "1Gi"}, "limits": {"cpu": "4", "memory": "2Gi"}}
LOWERED = "requests.cpu=120m requests.memory=232Mi"
RAISED = "limits.memory=2560Mi requests.cpu=120m"
FULL = "limits.memory=2560Mi requests.cpu=120m requests.memory=2432Mi"

# The right values by workload. Of two, either is right: VictoriaMetrics includes one more sample in a rate.
EXPECTED = {
    "plain": LOWERED,
    "noisy": ("requests.cpu=480m requests.memory=464Mi", "requests.cpu=490m requests.memory=464Mi"),
    "duplicated": LOWERED,
    "per-cpu": LOWERED,
    "release": "requests.cpu=1150m requests.memory=704Mi",
    "starts": LOWERED,
    "restarts": LOWERED,
    "workers": "requests.cpu=1050m requests.memory=232Mi",
    "late-peak": "limits.memory=2560Mi requests.cpu=120m requests.memory=232Mi",
    "page-cache": "requests.cpu=120m",
    "late-rss": FULL,
    "only-cache": FULL,
    "shared-memory": FULL,
    "tmpfs": FULL,
    "throttled": "limits.cpu=5 requests.memory=232Mi",
    "killed": RAISED,
    "killed-early": RAISED,
    "killed-child": RAISED,
    "killed-child-early": RAISED,
    "killed-before-gap": "requests.cpu=120m",
    "killed-long-ago": LOWERED,
    "autoscaled": "requests.cpu=230m requests.memory=232Mi",
    "nightly": "requests.cpu=600m requests.memory=352Mi",
}

Labels = dict[str, str]
Curve = Callable[[int], float]


class Samples:
    """Series of container `app`. Times are seconds from now, so they are negative."""

    def __init__(self) -> None:
        # Scrapes are not aligned with the steps of a query.
        self.now = int(time.time()) // STEP * STEP - 7
        self.series: list[tuple[Labels, range, list[float]]] = []

    def add(self, metric: str, pod: str, curve: Curve, start: int = -SPAN - DAY, end: int = 0, **labels: str) -> None:
        times = range(start, end + 1, STEP)
        identity = {"__name__": metric, "namespace": NAMESPACE, "pod": pod, "container": "app", **labels}
        self.series.append((identity, times, [float(curve(at)) for at in times]))

    def add_rate(self, metric: str, pod: str, rate: Curve, *period: int, **labels: str) -> None:
        self.add(metric, pod, rate, *period, **labels)
        values = self.series[-1][2]
        values[:] = (round(total * STEP, 3) for total in itertools.accumulate(values))

    def usage(self, pod: str, *period: int, cores: Curve = lambda _: 0.1, mib: Curve = lambda _: 200, **labels: str) -> None:
        self.add_rate("container_cpu_usage_seconds_total", pod, cores, *period, **labels)
        self.add("container_memory_working_set_bytes", pod, lambda at: int(mib(at)) * MIB, *period, **labels)

    def state(self, pod: str, killed_at: int, start: int = -SPAN - DAY, end: int = 0, **labels: str) -> None:
        """What kube-state-metrics reports about a container that is OOM-killed once."""
        self.add("kube_pod_container_status_restarts_total", pod, lambda at: at >= killed_at, start, end, **labels)
        self.add("kube_pod_container_resource_limits", pod, lambda _: 2048 * MIB, start, end, resource="memory", **labels)
        if killed_at < end:
            self.add("kube_pod_container_status_last_terminated_reason", pod, lambda _: 1, max(start, killed_at), end,
                     **OOM_KILLED, **labels)


def histories(pods: dict[str, str]) -> Samples:
    samples, rng = Samples(), random.Random(0)
    for name in "plain", "throttled", "killed", "killed-child", "killed-child-early", "killed-before-gap", "killed-long-ago", "autoscaled":
        samples.usage(pods[name])
    samples.usage(pods["noisy"], cores=lambda at: (0.3 + 0.1 * math.sin(at / DAY * math.tau)) * rng.uniform(0.7, 1.3),
                  mib=lambda _: rng.uniform(300, 400))
    for job in "a", "b":
        samples.usage(pods["duplicated"], job=job)
        for cpu in "cpu00", "cpu01":
            samples.add_rate("container_cpu_usage_seconds_total", pods["per-cpu"], lambda _: 0.05, job=job, cpu=cpu)
    samples.add("container_memory_working_set_bytes", pods["per-cpu"], lambda _: 200 * MIB)
    samples.usage(pods["release"], cores=lambda at: 1 if at > -2 * HOUR else 0.1, mib=lambda at: 600 if at > -2 * HOUR else 200)
    samples.usage(pods["starts"])
    for number, start in enumerate(range(-SPAN, -HOUR, HOUR)):
        pod = f"starts-bbbbb-bb{number:03}".translate(str.maketrans("013", "bcd"))
        samples.usage(pod, start, start + HOUR, cores=lambda at: 2 if at <= start + 120 else 0.1)
        samples.add("container_cpu_cfs_periods_total", pod, lambda at: 10 * min(at - start, 180), start, start + HOUR)
        samples.add("container_cpu_cfs_throttled_periods_total", pod, lambda at: 10 * min(at - start, 180), start, start + HOUR)
    samples.add_rate("container_cpu_cfs_periods_total", pods["starts"], lambda _: 10)
    samples.add("container_cpu_cfs_throttled_periods_total", pods["starts"], lambda _: 0)
    # The same start in one series, as where the `id` label is dropped.
    samples.add("container_cpu_usage_seconds_total", pods["restarts"], lambda at: 0.1 * (at % HOUR) + 1.9 * min(at % HOUR, 120))
    samples.add("container_memory_working_set_bytes", pods["restarts"], lambda _: 200 * MIB)
    samples.usage(pods["workers"], cores=lambda _: 0.02)
    for number, start in enumerate(range(-SPAN, -HOUR, 25 * STEP)):
        pod = f"workers-bbbbb-bb{number:03}".translate(str.maketrans("013", "bcd"))
        samples.usage(pod, start, start + 8 * STEP, cores=lambda _: 0.9)
    samples.usage(pods["late-peak"], mib=lambda at: 2000 if at == -5 * STEP else 200)
    samples.usage(pods["page-cache"], mib=lambda _: 2040)
    samples.add("container_memory_rss", pods["page-cache"], lambda _: 120 * MIB)
    samples.add("container_memory_cache", pods["page-cache"], lambda _: 1920 * MIB)
    samples.usage(pods["late-rss"], mib=lambda at: 2040 if at < -3 * DAY else 200)
    samples.add("container_memory_rss", pods["late-rss"], lambda _: 190 * MIB, -2 * DAY)
    for name in "only-cache", "shared-memory", "tmpfs":
        samples.usage(pods[name], mib=lambda _: 2040)
        samples.add("container_memory_cache", pods[name], lambda _: 1920 * MIB)
        if name != "only-cache":
            samples.add("container_memory_rss", pods[name], lambda _: 120 * MIB)
    samples.add("container_memory_total_active_file_bytes", pods["shared-memory"], lambda _: 10 * MIB)
    samples.add_rate("container_cpu_cfs_periods_total", pods["throttled"], lambda _: 10)
    samples.add_rate("container_cpu_cfs_throttled_periods_total", pods["throttled"], lambda _: 5)
    samples.add("kube_pod_container_resource_limits", pods["throttled"], lambda _: 4, resource="cpu")
    samples.state(pods["killed"], -3 * DAY)
    samples.usage(pods["killed-early"])
    samples.state("killed-early-bbbbb-bbbbb", 0, end=-3 * DAY)
    samples.state(pods["killed-early"], -3 * DAY, start=-3 * DAY)
    samples.state(pods["killed-child"], 1)
    samples.add("container_oom_events_total", pods["killed-child"], lambda at: at > -2 * DAY)
    samples.state(pods["killed-child-early"], 1)
    samples.add("container_oom_events_total", pods["killed-child-early"], lambda _: 1, -2 * DAY)
    # The limit was raised after the kill, and later some scrapes were missed.
    samples.add("kube_pod_container_resource_limits", pods["killed-before-gap"],
                lambda at: (1024 if at < -4 * DAY else 2048) * MIB, resource="memory")
    for period in (-SPAN - DAY, -3 * DAY), (-3 * DAY + 20 * STEP, -2 * DAY), (-2 * DAY + 3 * HOUR, 0):
        samples.add("container_oom_events_total", pods["killed-before-gap"], lambda at: at > -5 * DAY, *period)
    samples.state(pods["killed-long-ago"], -2 * SPAN, end=-2 * DAY, instance="a")
    samples.state(pods["killed-long-ago"], -2 * SPAN, start=-2 * DAY + STEP, instance="b")
    for day in range(1, 7):
        samples.usage(f"nightly-2997000{day}-bbbbb", -day * DAY, -day * DAY + 3 * STEP, cores=lambda _: 0.5, mib=lambda _: 300)
    return samples


def create_workloads() -> dict[str, str]:
    """Returns the pod of each Deployment."""
    tmpfs = {"volumes": [{"name": "shm", "emptyDir": {"medium": "Memory"}}]}
    harness.create_deployments(NAMESPACE, {"tmpfs": RESOURCES}, 1, tmpfs, {"volumeMounts": [{"name": "shm", "mountPath": "/dev/shm"}]})
    harness.create_deployments(NAMESPACE, {name: RESOURCES for name in EXPECTED if name != "nightly"}, replicas=1)
    pod = {"restartPolicy": "Never", "containers": [{"name": "app", "image": "example.com/app:1", "resources": RESOURCES}]}
    metric = {"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}}
    items = [
        {"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "nightly"},
         "spec": {"schedule": "@daily", "suspend": True, "jobTemplate": {"spec": {"template": {"spec": pod}}}}},
        {"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "autoscaled"},
         "spec": {"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "autoscaled"},
                  "maxReplicas": 5, "metrics": [metric]}},
    ]
    harness.kubectl("apply", "-n", NAMESPACE, "-f-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))
    return {name: pod for name, [pod] in harness.running_pods(NAMESPACE).items()}


@contextlib.contextmanager
def victoria_metrics(directory: str, samples: Samples) -> Iterator[str]:
    """Yields the URL of a new server that has the samples."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = f"127.0.0.1:{listener.getsockname()[1]}"

    def request(path: str, body: Optional[bytes] = None) -> bytes:
        with urllib.request.urlopen(f"http://{address}{path}", body, timeout=120) as response:
            return response.read()

    command = [harness.required_env("KAPR_BENCH_VICTORIA"), f"-storageDataPath={directory}", f"-httpListenAddr={address}",
               "-memory.allowedBytes=300MB", "-loggerLevel=ERROR"]
    with subprocess.Popen(command) as process:
        def wait_until(is_ready: Callable[[], bool]) -> None:
            deadline = time.monotonic() + 120
            while process.poll() is None and time.monotonic() < deadline:
                with contextlib.suppress(OSError):
                    if is_ready():
                        return
                time.sleep(1)
            sys.exit("VictoriaMetrics did not become ready")

        def has_every_sample() -> bool:
            request("/internal/force_flush")
            exported = request(f"/api/v1/export?match[]=%7Bnamespace=%22{NAMESPACE}%22%7D").splitlines()
            return sum(len(json.loads(line)["values"]) for line in exported) == sum(len(times) for _, times, _ in samples.series)

        try:
            wait_until(lambda: bool(request("/health")))
            lines = (json.dumps({"metric": labels, "values": values, "timestamps": [(samples.now + at) * 1000 for at in times]})
                     for labels, times, values in samples.series)
            request("/api/v1/import", "\n".join(lines).encode())
            wait_until(has_every_sample)
            yield f"http://{address}"
        finally:
            process.terminate()


def recommend(url: str) -> dict[str, str]:
    """The new values by workload, whether or not they can be applied in place."""
    output, _ = harness.measure([harness.required_env("KAPR_BENCH_BINARY"), "recommend", "-n", NAMESPACE, "--history=7d",
                                 f"--prometheus-url={url}", "-o=json"])
    results = {}
    for workload in json.loads(output)["workloads"]:
        blocks = [block for container in workload["containers"]
                  for block in (container["recommended"], (container["notResizable"] or {}).get("values", {}))]
        values = [f"{kind}.{name}={value}" for block in blocks for kind in block for name, value in block[kind].items()]
        results[workload["workload"]["name"]] = workload["skipped"] or " ".join(sorted(values))
    return results


def main() -> None:
    samples = histories(create_workloads())
    with tempfile.TemporaryDirectory() as blocks, tempfile.TemporaryDirectory() as storage:
        tsdb.write(pathlib.Path(blocks), ((labels, tsdb.encode_series((samples.now + times[-1]) * 1000, STEP * 1000, values))
                                          for labels, times, values in samples.series))
        with harness.prometheus(blocks) as server, victoria_metrics(storage, samples) as url:
            prometheus, victoria = recommend(server.url), recommend(url)
    wrong = []
    for name, expected in EXPECTED.items():
        print(f"{name:16} {prometheus[name]}")
        if victoria[name] != prometheus[name]:
            print(f"{'':16} {victoria[name]} (VictoriaMetrics)")
        if not {prometheus[name], victoria[name]} <= ({expected} if isinstance(expected, str) else set(expected)):
            print(f"{'':16} WRONG, expected {expected}")
            wrong.append(name)
    sys.exit(f"{len(wrong)} of {len(EXPECTED)} histories are wrong" if wrong else None)


if __name__ == "__main__":
    main()
