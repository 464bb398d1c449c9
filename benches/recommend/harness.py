"""Runs kapr and KRR against a back-filled Prometheus on loopback, and measures them and the server."""

import contextlib
import json
import os
import pathlib
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from typing import Optional

UNITS = {"": 1, "m": 1e-3, "k": 1e3, "M": 1e6, "G": 1e9, "Ki": 1 << 10, "Mi": 1 << 20, "Gi": 1 << 30, "Ti": 1 << 40}


def required_env(name):
    return os.environ.get(name) or sys.exit(f"{name} is not set: see benches/README.md")


def data_directory():
    return pathlib.Path(os.environ.get("KAPR_BENCH_DATA", "target/bench-recommend"))


def kubectl(*args, stdin=None):
    """Never falls back to the default kubeconfig."""
    command = ["kubectl", "--kubeconfig", required_env("KUBECONFIG"), *args]
    return subprocess.run(command, input=stdin, text=True, check=True, stdout=subprocess.PIPE).stdout


def deployment(namespace: str, name: str, resources: dict, replicas: int, pod_fields: Optional[dict] = None,
               container_fields: Optional[dict] = None) -> dict:
    container = {"name": "app", "image": "example.com/app:1", "resources": resources, **(container_fields or {})}
    pod = {"containers": [container], "nodeSelector": {"type": "fleet"}, **(pod_fields or {})}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name, "namespace": namespace},
            "spec": {"replicas": replicas, "selector": {"matchLabels": {"app": name}},
                     "template": {"metadata": {"labels": {"app": name}}, "spec": pod}}}


def cron_job(namespace: str, name: str, resources: dict) -> dict:
    """It is suspended, so that no pod starts during a measurement."""
    pod = deployment(namespace, name, resources, 1, {"restartPolicy": "Never"})["spec"]["template"]
    return {"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": name, "namespace": namespace},
            "spec": {"schedule": "0 */6 * * *", "suspend": True, "jobTemplate": {"spec": {"template": pod}}}}


def cpu_autoscaler(namespace: str, name: str, min_replicas: int, utilization: float) -> dict:
    """The HPA of a Deployment. Without a metrics server, it does not scale."""
    target = {"type": "Utilization", "averageUtilization": round(utilization * 100)}
    return {"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": name, "namespace": namespace},
            "spec": {"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": name},
                     "minReplicas": min_replicas, "maxReplicas": 200,
                     "metrics": [{"type": "Resource", "resource": {"name": "cpu", "target": target}}]}}


def deployment_fields(namespace: str, field: str) -> list[str]:
    return kubectl("get", "deployments", "-n", namespace, f"-o=jsonpath={{.items[*].{field}}}").split()


def create(namespace: str, items: list[dict]) -> None:
    """Applies the objects, and waits until the pods of all Deployments are ready."""
    items = [{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}, *items]
    kubectl("apply", "--server-side", "-f-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))
    deadline, replicas = time.monotonic() + 900, sum(map(int, deployment_fields(namespace, "spec.replicas")))
    while sum(map(int, deployment_fields(namespace, "status.readyReplicas"))) < replicas:
        if time.monotonic() > deadline:
            sys.exit(f"the pods in namespace {namespace} did not become ready")
        time.sleep(2)


def create_deployments(namespace, resources_by_name, replicas, pod_fields=None, container_fields=None):
    """Creates the Deployments that do not exist yet."""
    existing = set(deployment_fields(namespace, "metadata.name"))
    create(namespace, [deployment(namespace, name, resources, replicas, pod_fields, container_fields)
                       for name, resources in resources_by_name.items() if name not in existing])


def running_pods(namespace: str) -> dict[str, list[str]]:
    """The names of each Deployment's pods. kapr skips a workload whose history has none of them."""
    pods: dict[str, list[str]] = {}
    for name in kubectl("get", "pods", "-n", namespace, "-o=jsonpath={.items[*].metadata.name}").split():
        pods.setdefault(name.rsplit("-", 2)[0], []).append(name)
    return pods


class Prometheus:
    def __init__(self, url):
        self.url = url

    def get(self, path):
        with urllib.request.urlopen(self.url + path, timeout=60) as response:
            return response.read().decode()

    def usage(self):
        """Totals since the start. The heap excludes the mapped blocks, which the kernel can reclaim."""
        metrics = self.get("/metrics")

        def total(pattern):
            return sum(float(value) for value in re.findall(rf"^{pattern} (\S+)$", metrics, re.MULTILINE))

        return {"queries": total(r'prometheus_http_requests_total\{.*handler="/api/v1/.*\}'),
                "server_cpu": total("process_cpu_seconds_total"),
                "server_heap_mb": total("go_memstats_heap_sys_bytes") / 1e6}


def prometheus_binary() -> str:
    """That of the external cluster, or without it the one on the PATH."""
    script = os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../tests/external-cluster")
    if subprocess.call([script, "exists"]) == 0:
        return subprocess.check_output([script, "unpack", "prometheus"], text=True).strip() + "/prometheus"
    return shutil.which("prometheus") or sys.exit("prometheus is not on the PATH: install tests/environment.yaml, as in CONTRIBUTING.md")


@contextlib.contextmanager
def prometheus(blocks, config=os.devnull):
    """A new server with default query limits. It scrapes nothing and does not compact."""
    binary = prometheus_binary()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = f"127.0.0.1:{listener.getsockname()[1]}"
    command = [binary, f"--config.file={config}", f"--storage.tsdb.path={blocks}", f"--web.listen-address={address}",
               "--storage.tsdb.retention.time=60d", "--storage.tsdb.max-block-duration=2h", "--log.level=error"]
    with subprocess.Popen(command) as process:
        try:
            server = Prometheus(f"http://{address}")
            while process.poll() is None:
                with contextlib.suppress(OSError):
                    server.get("/-/ready")
                    break
                time.sleep(0.2)
            else:
                sys.exit("Prometheus did not start")
            yield server
        finally:
            process.terminate()


def measure(command: list[str], exit_codes: tuple[int, ...] = (0,)) -> tuple[str, dict[str, float]]:
    """Returns a command's output and resource usage. GNU time keeps this process's memory out of the peak."""
    with tempfile.NamedTemporaryFile("r") as report:
        run = subprocess.run(["time", "-q", "-f", "%e %U %S %M", "-o", report.name, *command], text=True, stdout=subprocess.PIPE, check=False)
        if run.returncode not in exit_codes:
            raise subprocess.CalledProcessError(run.returncode, command)
        wall, user, system, kib = map(float, report.read().split())
    return run.stdout, {"wall": wall, "cpu": user + system, "mb": kib * 1024 / 1e6}


def quantity(text):
    number, unit = re.fullmatch(r"([\d.]+)(\D*)", str(text)).groups()
    return float(number) * UNITS[unit]


def values(resources: dict[str, dict[str, str]]) -> dict[str, float]:
    """A container's `resources` as {"limits.memory": bytes, "requests.cpu": cores, ...}."""
    return {f"{kind}.{name}": quantity(value) for kind, section in resources.items() for name, value in section.items()}


def kapr_values(output: str) -> dict[str, dict[str, float]]:
    """The values of `recommend -o json` by workload, with the memory "peak"."""
    return {workload["workload"]["name"]: {**values(container["recommended"]), "peak": container["usage"]["memoryPeak"]}
            for workload in json.loads(output)["workloads"] for container in workload["containers"]}


def krr_command(namespace: str) -> list[str]:
    """Without --quiet, KRR contacts its vendor and GitHub."""
    return [required_env("KAPR_BENCH_KRR"), "simple", "--quiet", "-n", namespace, "-f", "json"]


def krr_values(output: str) -> dict[str, dict[str, float]]:
    found = {}
    for scan in json.loads(output)["scans"]:
        cells = {f"{kind}.{resource}": cell["value"] for kind in ("requests", "limits")
                 for resource, cell in scan["recommended"][kind].items()}
        found[scan["object"]["name"]] = {key: value for key, value in cells.items() if value not in (None, "?")}
    return found
