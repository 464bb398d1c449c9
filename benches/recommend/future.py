"""Lets kapr see the benchmark's cluster at a later time.

faketime alone does nothing, because kapr corrects its clock by the API server's Date header. A relay on loopback moves that too."""

import contextlib
import email.utils
import http.client
import http.server
import json
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator

import harness


class Relay(http.server.ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, upstream: str, seconds: int, is_frozen: bool) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.upstream = upstream
        self.start = seconds
        self.offset = seconds - time.time()
        self.is_frozen = is_frozen

    def now(self) -> float:
        return self.start if self.is_frozen else time.time() + self.offset

    def faketime(self) -> str:
        """The same clock, as an argument of `faketime -f` in UTC."""
        return time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(self.start)) if self.is_frozen else f"{round(self.offset):+}"


class Handler(http.server.BaseHTTPRequestHandler):
    """Each response ends with its connection, so a watch passes too."""
    server: Relay

    def forward(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        with contextlib.closing(http.client.HTTPConnection(self.server.upstream, timeout=600)) as upstream:
            upstream.request(self.command, self.path, body or None, dict(self.headers))
            response = upstream.getresponse()
            self.send_response_only(response.status)
            self.send_header("Date", email.utils.formatdate(self.server.now(), usegmt=True))
            for name, value in response.getheaders():
                if name.lower() not in ("date", "transfer-encoding", "connection"):
                    self.send_header(name, value)
            self.end_headers()
            with contextlib.suppress(ConnectionError, http.client.IncompleteRead):
                while data := response.read1(1 << 16):
                    self.wfile.write(data)

    do_GET = do_POST = forward


@contextlib.contextmanager
def kubectl_proxy() -> Iterator[str]:
    """Yields the address of a proxy that handles TLS and authentication."""
    command = ["kubectl", "--kubeconfig", harness.required_env("KUBECONFIG"), "proxy", "--address=127.0.0.1", "--port=0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            words = process.stdout.readline().split()
            yield words[-1] if words else sys.exit("kubectl proxy did not start")
        finally:
            process.terminate()


@contextlib.contextmanager
def at(seconds: int, is_frozen: bool = False) -> Iterator[list[str]]:
    """Yields the start of a command for which both the local clock and the cluster's begin at this time, or stay at it."""
    with kubectl_proxy() as upstream, Relay(upstream, seconds, is_frozen) as relay, tempfile.NamedTemporaryFile("w") as kubeconfig:
        json.dump({"apiVersion": "v1", "kind": "Config", "current-context": "future",
                   "clusters": [{"name": "future", "cluster": {"server": f"http://127.0.0.1:{relay.server_port}"}}],
                   "users": [{"name": "future", "user": {}}],
                   "contexts": [{"name": "future", "context": {"cluster": "future", "user": "future"}}]}, kubeconfig)
        kubeconfig.flush()
        threading.Thread(target=relay.serve_forever, daemon=True).start()
        try:
            yield ["env", f"KUBECONFIG={kubeconfig.name}", "FAKETIME_DONT_FAKE_MONOTONIC=1", "TZ=UTC", "faketime", "-f", relay.faketime()]
        finally:
            relay.shutdown()
