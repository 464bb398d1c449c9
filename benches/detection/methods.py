"""The ground truth and the three rollout methods. Each runs one case on a new copy of its workload."""

import asyncio
import functools
import json

from client import Client
from environment import ANALYSIS_FLAGS, WARM_UP_SECONDS, execute, kubectl, run_concurrently

STARTUP_SECONDS = 30


def failure_harm(observed, reference):
    failed, usually_failed = (client["failures"] / client["requests"] for client in (observed, reference))
    return f"{100 * failed:.1f} % failed" if failed - usually_failed > 0.005 else None


def latency_harm(observed, reference):
    for percentile in ("p50", "p95", "p99"):
        before, after = reference[percentile], observed[percentile]
        if after >= 2 * before and after - before >= 100:
            return f"{percentile} {before:.0f} to {after:.0f} ms"
    return None


def harm(measurement):
    """The criterion for harm: how the client's results with a change are worse than without it, or None."""
    return failure_harm(*measurement) or latency_harm(*measurement)


def first_measurement(truth, case):
    """The client's results with and without the change, from the results of the part "truth"."""
    return truth[case.name]["client"], truth[case.reference().name]["client"]


def needs_confirmation(measurement):
    """Other work on the machine can raise a percentile, so harm that shows only in latency must be reproduced."""
    return harm(measurement) and not failure_harm(*measurement)


async def ground_truth(environment, case):
    """Starts all pods with the new values and measures from the client. kapr is not involved."""
    async with environment.deploy(case.name, case.workload, case.values) as namespace:
        await environment.wait_until_ready(namespace, STARTUP_SECONDS)
        async with Client(environment, namespace, case.workload) as client:
            await asyncio.sleep(case.workload.observation_seconds)
        statuses = [status for pod in environment.pods[namespace].values() for status in pod["status"].get("containerStatuses", [])]
        return {"namespace": namespace, "client": client.summary(), "restarts": sum(status["restartCount"] for status in statuses)}


async def confirm_truth(environment, case):
    """Measures the changed and the unchanged workload at the same time."""
    jobs = [functools.partial(ground_truth, environment, variant) for variant in (case, case.reference())]
    changed, unchanged = await run_concurrently(len(jobs), jobs)
    return {**changed, "reference": unchanged["client"]}


async def track_exposure(environment, namespace, resources, exposed):
    """Collects the pods that receive traffic while their status shows the new values."""
    while True:
        exposed.update(pod["metadata"]["name"] for pod in environment.ready_pods(namespace)
                       if pod["status"]["containerStatuses"][0].get("resources") == resources)
        await asyncio.sleep(0.1)


async def under_load(environment, case, warm_up_seconds, apply_change):
    async with environment.deploy(case.name, case.workload) as namespace:
        if not await environment.wait_until_ready(namespace, 120):
            raise RuntimeError("the unchanged workload did not become ready")
        exposed = set()
        tracker = asyncio.create_task(track_exposure(environment, namespace, case.workload.resources(case.values), exposed))
        try:
            async with Client(environment, namespace, case.workload) as client:
                await asyncio.sleep(warm_up_seconds)
                result = await apply_change(namespace)
        finally:
            tracker.cancel()
        return {"namespace": namespace, "client": client.summary(), "exposed": len(exposed), **result}


async def rolling_update(environment, case):
    async def apply_change(namespace):
        deployment = ["-n", namespace, f"deployment/{case.workload.name}"]
        container = {"name": "app", "resources": case.workload.resources(case.values)}
        await kubectl("patch", *deployment, "--patch", json.dumps({"spec": {"template": {"spec": {"containers": [container]}}}}))
        status = await execute("kubectl", "rollout", "status", *deployment, "--timeout=5m")
        return {"exitCode": status.returncode, "stderr": status.stderr}

    return await under_load(environment, case, 0, apply_change)


async def kapr_rollout(environment, case, flags):
    return await under_load(environment, case, WARM_UP_SECONDS,
                            lambda namespace: environment.rollout(namespace, case.workload, case.values, flags))


async def kapr_defaults(environment, case):
    return await kapr_rollout(environment, case, [])


async def kapr_auto(environment, case):
    flags = [*ANALYSIS_FLAGS, "--verify-startup", f"--prometheus-url={environment.prometheus_url}", "--steps=1", "--pause=10s",
             "--resize-timeout=60s"]
    return await kapr_rollout(environment, case, flags)


METHODS = {"truth": ground_truth, "confirm": confirm_truth, "rolling": rolling_update, "defaults": kapr_defaults, "auto": kapr_auto}
