"""Records a workload before and after its pods are resized with kubectl. `tests/simulator/detection` replays the files.

Each change gets a pod of its own. The other pods stay unchanged, and are the control group of every change."""

import dataclasses
import gzip
import json
import pathlib
import time

from environment import Environment, kubectl, query

DIRECTORY = pathlib.Path(__file__).parent / "recordings"
# A baseline of the default 5 minutes; then the settle gate and three windows.
BEFORE_SECONDS, AFTER_SECONDS = 350, 980
CONTAINER_METRICS = "container_(cpu_(cfs_.*|usage_seconds_total)|memory_(working_set_bytes|rss|cache)|oom_events_total|pressure_.*)"
UNUSED_LABELS = {"image", "name", "namespace", "pod"}


def with_values(resources: dict, values: str) -> dict:
    """A copy of `resources` with `values`, in the syntax of `--set`, applied."""
    resources = {section: dict(quantities) for section, quantities in resources.items()}
    for assignment in values.split(","):
        path, quantity = assignment.split("=")
        section, resource = path.split(".")
        resources[section][resource] = quantity
    return resources


@dataclasses.dataclass
class Recording:
    environment: Environment
    name: str  # Of the Deployment and its namespace.
    container: dict
    changes: list[dict]  # Each has a name, a kind and values. They go to the first pods.
    pods: list[str]
    started: float = dataclasses.field(default_factory=time.time)
    resized: float = 0

    async def resize(self) -> None:
        self.resized = time.time()
        for pod, change in zip(self.pods, self.changes):
            patch = {"spec": {"containers": [{"name": "app", "resources": with_values(self.container["resources"], change["values"])}]}}
            await kubectl("patch", "pod", pod, "-n", self.name, "--subresource=resize", "--patch", json.dumps(patch))

    def offset(self, at: float) -> int:
        """Times are milliseconds since the first patch."""
        return round(1000 * (at - self.resized))

    async def series(self, pod: str) -> list[dict]:
        selector = f'{{__name__=~"{CONTAINER_METRICS}|http_.*",namespace="{self.name}",pod="{pod}",container="app"}}'
        return [{"labels": {name: value for name, value in series["metric"].items() if name not in UNUSED_LABELS},
                 "times": [self.offset(at) for at, _ in series["values"]], "values": [float(value) for _, value in series["values"]]}
                for series in await query(f"{selector}[{round(time.time() - self.started)}s]")]

    async def save(self, observed: dict[str, dict]) -> None:
        """`observed` has what the users of each pod saw `before` and `after` the resize."""
        ended = self.offset(time.time())
        changes = dict(zip(self.pods, self.changes))
        pods = [{"change": changes.get(pod), **observed[pod], "uid": self.environment.pods[self.name][pod]["metadata"]["uid"],
                 "statuses": [{"at": self.offset(at), **status} for at, status in self.environment.statuses[pod]],
                 "series": await self.series(pod)} for pod in self.pods]
        command = [pathlib.Path(self.container["command"][0]).name, *self.container["command"][1:]]
        recording = {"workload": self.name, "command": command, "resources": self.container["resources"],
                     "start": self.offset(self.started), "end": ended, "pods": pods}
        DIRECTORY.mkdir(exist_ok=True)
        (DIRECTORY / f"{self.name}.json.gz").write_bytes(gzip.compress(json.dumps(recording, separators=(",", ":")).encode(), mtime=0))
