"""Measures what one run of a tool costs the tool, the network and Prometheus."""

import contextlib
import dataclasses
import http.client
import http.server
import json
import pathlib
import re
import tempfile
import threading
from collections.abc import Iterator

import harness

HEAP_POLL_SECONDS = 0.01


@dataclasses.dataclass
class Query:
    expression: str
    samples_read: int
    seconds: float
    has_failed: bool


@dataclasses.dataclass
class Cost:
    million_samples: float
    transferred_mb: float
    cpu_seconds: float
    server_cpu_seconds: float
    seconds: float
    queries: float
    failed_queries: float
    heap_mb: float
    server_heap_mb: float

    @property
    def total_cpu_seconds(self) -> float:
        return self.cpu_seconds + self.server_cpu_seconds


@dataclasses.dataclass
class Measurement:
    output: str
    cost: Cost
    queries: list[Query]


class Relay(http.server.ThreadingHTTPServer):
    """Counts the bytes to and from Prometheus as they were sent, and makes `now` its present."""
    request_queue_size = 128

    def __init__(self, upstream: str, now: int) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.upstream = upstream
        self.now = now
        self.sizes: list[int] = []


class Handler(http.server.BaseHTTPRequestHandler):
    server: Relay
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def path_with_time(self) -> str:
        """KRR's instant queries name no time. Where a query does, Prometheus ignores this later one."""
        path, _, parameters = self.path.partition("?")
        return f"{path}?{parameters}&time={self.server.now}" if path == "/api/v1/query" else self.path

    def forward(self) -> None:
        request = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        with contextlib.closing(http.client.HTTPConnection(self.server.upstream, timeout=600)) as upstream:
            upstream.request(self.command, self.path_with_time(), request or None, dict(self.headers))
            response = upstream.getresponse()
            body = response.read()

        headers = f"{self.requestline}{self.headers}{response.headers}"
        self.server.sizes.append(len(headers) + len(request) + len(body))

        self.send_response_only(response.status)
        self.send_header("Content-Length", str(len(body)))
        for name in "Content-Type", "Content-Encoding":
            if value := response.getheader(name):
                self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def handle(self) -> None:
        with contextlib.suppress(ConnectionError):
            super().handle()

    do_GET = do_POST = forward


@contextlib.contextmanager
def relay_to(url: str, now: int) -> Iterator[Relay]:
    with Relay(url.removeprefix("http://"), now) as relay:
        threading.Thread(target=relay.serve_forever, daemon=True).start()
        try:
            yield relay
        finally:
            relay.shutdown()


@contextlib.contextmanager
def heap_sizes(pid_file: pathlib.Path) -> Iterator[list[int]]:
    """Collects a process's anonymous resident memory, in bytes. The kernel keeps no peak of it."""
    sizes: list[int] = []
    done = threading.Event()

    def poll() -> None:
        while not done.wait(HEAP_POLL_SECONDS):
            # The process may not have started yet, or have ended.
            with contextlib.suppress(OSError, ValueError):
                status = pathlib.Path(f"/proc/{int(pid_file.read_text())}/status").read_text()
                sizes.extend(int(kib) * 1024 for kib in re.findall(r"RssAnon:\s+(\d+)", status))

    threading.Thread(target=poll, daemon=True).start()
    try:
        yield sizes
    finally:
        done.set()


def parse_query(line: str) -> Query:
    entry = json.loads(line)
    return Query(expression=entry["params"]["query"], samples_read=entry["stats"]["samples"]["samplesRead"],
                 seconds=entry["stats"]["timings"]["evalTotalTime"], has_failed="error" in entry)


def measure(wrapper: list[str], command: list[str], blocks: pathlib.Path, now: int) -> Measurement:
    """Runs the command under `wrapper`, with the --prometheus-url of a new server."""
    with tempfile.TemporaryDirectory() as directory:
        config, log, pid_file = (pathlib.Path(directory, name) for name in ("prometheus.yml", "queries", "pid"))
        config.write_text(json.dumps({"global": {"query_log_file": str(log)}}))
        write_pid = ["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(pid_file)]

        with harness.prometheus(blocks, config) as server, relay_to(server.url, now) as relay, heap_sizes(pid_file) as heap:
            before = server.usage()
            url = f"http://127.0.0.1:{relay.server_port}"
            output, client = harness.measure([*wrapper, *write_pid, *command, f"--prometheus-url={url}"])
            after = server.usage()

        queries = [parse_query(line) for line in log.read_text().splitlines()]

    cost = Cost(
        million_samples=sum(query.samples_read for query in queries) / 1e6,
        transferred_mb=sum(relay.sizes) / 1e6,
        cpu_seconds=client["cpu"],
        server_cpu_seconds=after["server_cpu"] - before["server_cpu"],
        seconds=client["wall"],
        queries=after["queries"],
        failed_queries=sum(query.has_failed for query in queries),
        heap_mb=max(heap) / 1e6,
        server_heap_mb=after["server_heap_mb"],
    )
    return Measurement(output=output, cost=cost, queries=queries)
