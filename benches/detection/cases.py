"""The changes under test. `kind` is the risk that a change takes; only the ground truth says whether it does harm."""

import dataclasses

from workloads import WORKLOADS, Workload


@dataclasses.dataclass(frozen=True)
class Case:
    name: str
    workload: Workload
    values: str  # In the syntax of `--set`.
    kind: str


def change(kind, workload, cpu=None, memory=None, requests=None):
    """New CPU and memory limits, with requests to match, or new (CPU, memory) requests alone. In millicores and MiB."""
    name, values = [workload], []
    if cpu:
        name.append(f"{cpu}m")
        values.append(f"requests.cpu={min(cpu // 2, 20)}m,limits.cpu={cpu}m")
    if memory:
        name.append(f"{memory}mi")
        values.append(f"requests.memory={memory}Mi,limits.memory={memory}Mi")
    if requests:
        name.append("requests")
        values.append(f"requests.cpu={requests[0]}m,requests.memory={requests[1]}Mi")
    return Case("-".join(name), WORKLOADS[workload], ",".join(values), kind)


def changes(kind, resource, *targets):
    return [change(kind, workload, **{resource: value}) for workload, value in targets]


CASES = [
    *changes("CPU limit at average usage", "cpu", ("orders", 15), ("catalog", 15)),
    *changes("CPU limit at 2 to 4 times average usage", "cpu", ("catalog", 30), ("invoices", 40), ("gateway", 15), ("exporter", 25),
             ("inventory", 25), ("billing", 20)),
    *changes("CPU limit at 5 to 10 times average usage", "cpu", ("orders", 100), ("invoices", 100), ("catalog", 75), ("gateway", 50)),
    *changes("memory limit below the startup peak", "memory", ("catalog", 64), ("catalog", 128)),
    *changes("memory limit below a frequent peak", "memory", ("exporter", 32), ("exporter", 64)),
    *changes("memory limit below a rare peak", "memory", ("archiver", 64)),
    *changes("memory limit below a worker's peak", "memory", ("orders", 64), ("orders", 80), ("invoices", 64)),
    *changes("memory limit shrinks the JVM's default heap", "memory", ("inventory", 512), ("inventory", 384)),
    *changes("memory limit below the working set", "memory", ("billing", 192), ("cache", 32)),
    *changes("memory limit below a cache's final size", "memory", ("cache", 64), ("cache", 80)),
    *changes("memory limit below the page cache", "memory", ("downloads", 32)),
    *changes("memory limit 15 to 35 % above the peak", "memory", ("catalog", 192), ("exporter", 112), ("archiver", 128),
             ("orders", 160), ("billing", 384), ("cache", 128), ("downloads", 64)),
    *changes("generous memory limit", "memory", ("catalog", 256), ("invoices", 192), ("inventory", 768), ("gateway", 16)),
    *changes("generous CPU limit", "cpu", ("catalog", 250), ("orders", 300), ("inventory", 500), ("gateway", 250), ("cache", 50),
             ("downloads", 100)),
    change("generous CPU and memory limits", "exporter", cpu=250, memory=256),
    change("generous CPU and memory limits", "invoices", cpu=400, memory=224),
    change("generous CPU and memory limits", "billing", cpu=500, memory=512),
    *changes("requests at typical usage", "requests", ("catalog", (15, 32)), ("orders", (20, 48)), ("inventory", (10, 320)),
             ("gateway", (10, 8))),
    *changes("tight CPU limit", "cpu", ("search", 60), ("reports", 70), ("proxy", 40), ("ledger", 30)),
    *changes("generous CPU limit", "cpu", ("search", 300), ("reports", 350), ("proxy", 300), ("ledger", 600)),
]
