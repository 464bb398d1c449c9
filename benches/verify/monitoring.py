"""A real Prometheus with default limits, which scrapes healthy metrics for simulated pods and is behind a Service."""

import contextlib
import http.server
import json
import os
import pathlib
import re
import subprocess
import sys
import tempfile
import threading
import time
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator

# `benches/run` puts this address on the loopback interface of a private network. A Service cannot lead to 127.0.0.1.
ADDRESS = "192.0.2.1"
PORT = 9090
URL = f"http://{ADDRESS}:{PORT}"
SERVICE = "default/prometheus:web"
# A full window before the first rollout, at one scrape in 5 s.
WARM_UP_SCRAPES = 12

REQUESTS = "http_request_duration_seconds"
# The increase per second of each series of a pod: 20 requests that take 80 ms.
RATES = [("container_cpu_usage_seconds_total", "", 0.15), ("container_pressure_cpu_waiting_seconds_total", "", 0.02),
         (f"{REQUESTS}_count", ',code="200"', 20), (f"{REQUESTS}_sum", "", 1.6), (f"{REQUESTS}_bucket", ',le="0.05"', 0),
         *((f"{REQUESTS}_bucket", f',le="{bound}"', 20) for bound in ("0.1", "0.25", "0.5", "1", "+Inf"))]


def required_env(name: str) -> str:
    return os.environ.get(name) or sys.exit(f"{name} is not set: start this with `benches/run verify`")


def kubectl(*args: str, stdin: str = "") -> str:
    """Never falls back to the default kubeconfig."""
    command = ["kubectl", "--kubeconfig", required_env("KUBECONFIG"), *args]
    return subprocess.run(command, input=stdin, text=True, check=True, stdout=subprocess.PIPE, timeout=600).stdout


def apply(items: list[dict]) -> None:
    kubectl("apply", "--server-side", "-f-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))


def wait_until(what: str, is_true: Callable[[], object]) -> None:
    deadline = time.monotonic() + 600
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if is_true():
                return
        time.sleep(2)
    sys.exit(f"timed out waiting until {what}")


def get(path: str) -> str:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(URL + path, timeout=60) as response:
        return response.read().decode()


def value(query: str) -> int:
    series = json.loads(get("/api/v1/query?" + urllib.parse.urlencode({"query": query})))["data"]["result"]
    return sum(int(one["value"][1]) for one in series)


def query_count() -> int:
    counters = re.findall(r'^prometheus_http_requests_total\{.*handler="/api/v1/query"\} (\S+)$', get("/metrics"), re.M)
    return sum(int(float(counter)) for counter in counters)


def failed_scrapes(seconds: int) -> int:
    return value(f"count_over_time(up[{seconds}s]) - sum_over_time(up[{seconds}s])")


def start_exporter(pods: list[dict[str, str]]) -> int:
    """Returns its port."""
    series = [(f'{metric}{{namespace="{pod["namespace"]}",pod="{pod["name"]}",container="app"{labels}}}', rate)
              for pod in pods for metric, labels, rate in RATES]
    started = time.time()

    class Exporter(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            # With its own timestamp, a sample has the right rate even if the scrape is late.
            now = time.time()
            body = "".join(f"{name} {rate * (now - started):.3f} {now * 1000:.0f}\n" for name, rate in series)
            self.send_response(200)
            self.send_header("Content-Type", "text/plain; version=0.0.4")
            self.end_headers()
            self.wfile.write(body.encode())

        def log_message(self, *_: object) -> None:
            pass

    server = http.server.HTTPServer(("127.0.0.1", 0), Exporter)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_port


def create_service() -> None:
    """The API server's proxy connects only to the address of a pod, so a simulated pod gets that of Prometheus."""
    metadata = {"name": "prometheus", "namespace": "default", "labels": {"app": "prometheus"}}
    apply([{"apiVersion": "v1", "kind": "Pod", "metadata": metadata,
            "spec": {"containers": [{"name": "prometheus", "image": "example.com/prometheus:1"}]}},
           {"apiVersion": "v1", "kind": "Service", "metadata": metadata,
            "spec": {"selector": metadata["labels"], "ports": [{"name": "web", "port": PORT}]}}])
    kubectl("wait", "-n=default", "pod/prometheus", "--for=condition=Ready", "--timeout=120s")
    status = {"status": {"podIP": ADDRESS, "podIPs": [{"ip": ADDRESS}]}}
    kubectl("patch", "-n=default", "pod/prometheus", "--subresource=status", "--type=merge", "-p", json.dumps(status))


@contextlib.contextmanager
def prometheus(pods: list[dict[str, str]]) -> Iterator[None]:
    unpack = [str(pathlib.Path(__file__).resolve().parents[2] / "tests/external-cluster"), "unpack", "prometheus"]
    binary = subprocess.check_output(unpack, text=True).strip() + "/prometheus"
    job = {"job_name": "pods", "scrape_interval": "5s", "static_configs": [{"targets": [f"127.0.0.1:{start_exporter(pods)}"]}]}
    with tempfile.TemporaryDirectory() as folder:
        config = pathlib.Path(folder, "prometheus.yml")
        config.write_text(json.dumps({"scrape_configs": [job]}))
        command = [binary, f"--config.file={config}", f"--storage.tsdb.path={folder}/data",
                   f"--web.listen-address={ADDRESS}:{PORT}", "--log.level=error"]
        with subprocess.Popen(command) as process:
            try:
                create_service()
                wait_until("Prometheus has a full window", lambda: value("sum_over_time(up[10m])") >= WARM_UP_SCRAPES)
                yield
            finally:
                process.terminate()
