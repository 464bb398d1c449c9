"""kapr's sandbox and kapr itself on one clock that the caller sets. kapr takes the time from the API server."""

import contextlib
import json
import os
import pathlib
import re
import subprocess
import sys
import time
import urllib.request
from collections.abc import Iterator

import harness

TIMEOUT_SECONDS = 600


class Sandbox:
    def __init__(self, directory: pathlib.Path) -> None:
        self.binary = harness.required_env("KAPR_BENCH_BINARY")
        self.kubeconfig = directory / "kubeconfig"
        self.clock = directory / "clock"
        library = subprocess.check_output(["faketime", "-m", "-f", "+0", "printenv", "LD_PRELOAD"], text=True).strip()
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(directory), "KUBECONFIG": str(self.kubeconfig), "TZ": "UTC",
                            "LD_PRELOAD": library, "FAKETIME_TIMESTAMP_FILE": str(self.clock), "FAKETIME_NO_CACHE": "1",
                            "FAKETIME_DONT_FAKE_MONOTONIC": "1"}

    def stop_clock_at(self, seconds: int) -> None:
        self.set_clock(time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(seconds)))

    def run_clock_from(self, seconds: int) -> None:
        self.set_clock(f"{seconds - int(time.time()):+}")

    def set_clock(self, setting: str) -> None:
        # The sandbox must never read half of the file.
        draft = self.clock.with_suffix(".new")
        draft.write_text(setting)
        draft.replace(self.clock)

    def items(self, path: str) -> list[dict]:
        url = re.search(r"http://127\.0\.0\.1:\d+", self.kubeconfig.read_text())[0]
        with urllib.request.urlopen(url + path, timeout=60) as response:
            return json.load(response)["items"]

    def kapr(self, *arguments: str, stdin: str = "") -> subprocess.CompletedProcess:
        result = subprocess.run([self.binary, *arguments], input=stdin, env=self.environment, text=True, capture_output=True,
                                timeout=TIMEOUT_SECONDS)
        if result.returncode:
            sys.exit(f"{result.stdout}{result.stderr}`kapr {' '.join(arguments)}` exited with code {result.returncode}")
        return result

    def is_ready(self) -> bool:
        if not self.kubeconfig.exists():
            return False
        return all(item.get("status", {}).get("readyReplicas") for item in self.items("/apis/apps/v1/deployments"))


@contextlib.contextmanager
def start(directory: pathlib.Path, manifests: list[dict], seconds: int) -> Iterator[Sandbox]:
    """A sandbox whose Deployments were created at this time, and are ready."""
    sandbox = Sandbox(directory)
    sandbox.stop_clock_at(seconds)
    file = directory / "manifests.yaml"
    file.write_text("\n---\n".join(map(json.dumps, manifests)))
    log = directory / "sandbox.log"
    command = [sandbox.binary, "sandbox", f"--filename={file}", f"--write-kubeconfig={sandbox.kubeconfig}"]
    with log.open("w") as stderr, subprocess.Popen(command, env=sandbox.environment, stderr=stderr) as process:
        try:
            deadline = time.monotonic() + TIMEOUT_SECONDS
            while not sandbox.is_ready():
                if process.poll() is not None or time.monotonic() > deadline:
                    sys.exit(f"{log.read_text()}the sandbox did not become ready")
                time.sleep(0.5)
            yield sandbox
        finally:
            process.kill()
