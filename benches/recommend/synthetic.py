"""Synthetic cAdvisor and kube-state-metrics history for Deployments of two pods, and for CronJobs.

Each Deployment has 1, 4 or 14 releases. Each Deployment and CronJob has one memory peak that lasts for a single scrape."""

import functools
import itertools
import multiprocessing
import random
from collections.abc import Iterator

import profiles
import tsdb
from profiles import FUTURE_HOURS, HISTORY_HOURS, MIB, PAGE_CACHE, SAMPLES_PER_HOUR, SCRAPE_SECONDS

DEPLOYMENTS_PER_CRON_JOB = 10
RUNS_PER_CRON_JOB = 60
# The default successfulJobsHistoryLimit. kube-state-metrics exports a finished pod until its Job is deleted.
KEPT_JOBS = 3
# Deployments share this many usage profiles. Prometheus still stores and decodes a copy for each.
PROFILES = 30
RESOURCES = {"requests": {"cpu": "1", "memory": "1Gi"}, "limits": {"cpu": "2", "memory": "2Gi"}}
GUARANTEED = {"requests": RESOURCES["requests"], "limits": RESOURCES["requests"]}

Series = tuple[dict[str, str], list[tsdb.Chunk]]


def workload_name(number):
    return f"service-{number:03}"


def has_hpa(number: int) -> bool:
    return number % 4 == 0


def resources(number: int) -> dict[str, dict[str, str]]:
    return GUARANTEED if number % 7 == 1 else RESOURCES


def cron_job_names(workloads: int) -> list[str]:
    return [f"report-{number:03}" for number in range(workloads // DEPLOYMENTS_PER_CRON_JOB)]


def generated_name(prefix, length, rng):
    """A name with a random suffix, in the alphabet that Kubernetes uses."""
    return f"{prefix}-{''.join(rng.choices('bcdfghjklmnpqrstvwxz2456789', k=length))}"


def owner_series(namespace, workload, replicaset, pods, chunks):
    """The kube-state-metrics series from which KRR finds a Deployment's pods. `chunks` hold the value 1."""
    common = {"job": "kube-state-metrics", "namespace": namespace}
    yield {"__name__": "kube_replicaset_owner", "replicaset": replicaset, "owner_kind": "Deployment",
           "owner_name": workload, **common}, chunks
    for pod in pods:
        yield {"__name__": "kube_pod_owner", "pod": pod, "owner_kind": "ReplicaSet", "owner_name": replicaset,
               **common}, chunks
        yield {"__name__": "kube_pod_status_phase", "pod": pod, "phase": "Running", **common}, chunks


def cadvisor_labels(namespace, pod, rng):
    node, container_id = f"node-{rng.randrange(20)}", f"{rng.getrandbits(256):064x}"
    return {"job": "kubelet", "metrics_path": "/metrics/cadvisor", "node": node, "instance": f"{node}:10250",
            "namespace": namespace, "pod": pod, "container": "app", "image": "example.com/app:1",
            "name": container_id, "id": f"/kubepods/burstable/{container_id}"}


def run_samples(cores: float, memory: float, count: int, rng: random.Random) -> dict[str, list[float]]:
    """The samples of one run of a CronJob, by metric. Runs differ in size."""
    size = rng.uniform(0.8, 1.2)
    load = [size * rng.uniform(0.9, 1.1) for _ in range(count)]
    working_set = [memory * level // 4096 * 4096 for level in load]
    return {
        "container_cpu_usage_seconds_total": list(itertools.accumulate(cores * level * SCRAPE_SECONDS for level in load)),
        "container_cpu_cfs_periods_total": [300 * (sample + 1) for sample in range(count)],
        "container_cpu_cfs_throttled_periods_total": [0] * count,
        "container_memory_working_set_bytes": working_set,
        "container_memory_rss": [value - PAGE_CACHE for value in working_set],
        "container_memory_cache": [PAGE_CACHE] * count,
    }


class History:
    """The history of `workloads` Deployments and their share of CronJobs up to `now`. `series` fills `peaks`, in bytes by workload."""

    def __init__(self, namespace, workloads, now, running_pods):
        self.running_pods = running_pods
        self.namespace, self.workloads, self.peaks = namespace, workloads, {}
        self.first_hour = int(now) // 3600 - HISTORY_HOURS
        self.hours = profiles.HOURS

    def chunk(self, hour, values):
        # Scrapes are not aligned with the steps of a query.
        return tsdb.encode_chunk(((self.first_hour + hour) * 3600 + 7) * 1000, SCRAPE_SECONDS * 1000, values)

    def chunks(self, values):
        return [self.chunk(hour, values[hour * SAMPLES_PER_HOUR:(hour + 1) * SAMPLES_PER_HOUR])
                for hour in range(self.hours)]

    @functools.cache
    def constant(self, value):
        return self.chunks([value] * (self.hours * SAMPLES_PER_HOUR))

    def series(self):
        # KRR reads the length of the history from this series.
        yield {"__name__": "prometheus_tsdb_head_series", "job": "prometheus"}, self.constant(1)

        with multiprocessing.Pool() as pool:
            drawn = pool.starmap(profiles.draw, [(number, self.first_hour * 3600) for number in range(min(PROFILES, self.workloads))], 1)
        for number in range(self.workloads):
            yield from self.deployment_series(workload_name(number), drawn[number % PROFILES])

        for name in cron_job_names(self.workloads):
            yield from self.cron_job_series(name)

    def cron_job_series(self, name: str) -> Iterator[Series]:
        """Finished runs of 2 to 20 minutes, which stay within the history for all rounds."""
        rng = random.Random(name)
        cores, memory, samples = rng.uniform(0.1, 0.6), rng.uniform(120, 350) * MIB, rng.randint(4, 40)
        first, peak_run = FUTURE_HOURS + 2 + rng.randrange(5), rng.randrange(RUNS_PER_CRON_JOB)
        starts = [first + run * (HISTORY_HOURS - first) // RUNS_PER_CRON_JOB for run in range(RUNS_PER_CRON_JOB)]
        deletions = starts[KEPT_JOBS:] + [self.hours] * KEPT_JOBS
        for run, (start, deleted) in enumerate(zip(starts, deletions)):
            job = f"{name}-{(self.first_hour + start) * 60}"
            pod, metrics = generated_name(job, 5, rng), run_samples(cores, memory, samples, rng)
            if run == peak_run:
                self.peaks[name] = int(memory * rng.uniform(1.5, 2))
                metrics["container_memory_working_set_bytes"][rng.randrange(samples)] = self.peaks[name]
            labels = cadvisor_labels(self.namespace, pod, rng)
            usage = profiles.with_kubelet_times((self.first_hour + start) * 3600 + 7, metrics.pop(profiles.CPU_USAGE))
            yield {"__name__": profiles.CPU_USAGE, **labels}, usage
            for metric, values in metrics.items():
                yield {"__name__": metric, **labels}, [self.chunk(start, values)]
            common = {"job": "kube-state-metrics", "namespace": self.namespace}
            zeros, ones = (self.constant(value)[start:deleted] for value in (0, 1))
            yield {"__name__": "kube_job_owner", "job_name": job, "owner_kind": "CronJob", "owner_name": name, **common}, ones
            yield {"__name__": "kube_pod_owner", "pod": pod, "owner_kind": "Job", "owner_name": job, **common}, ones
            yield {"__name__": "kube_pod_container_status_restarts_total", "pod": pod, "container": "app", **common}, zeros
            running = self.chunk(start, [1] * samples + [0] * (SAMPLES_PER_HOUR - samples))
            yield {"__name__": "kube_pod_status_phase", "pod": pod, "phase": "Running", **common}, [running, *zeros[1:]]

    def deployment_series(self, name: str, profile: profiles.Profile) -> Iterator[Series]:
        rng = random.Random(name)
        self.peaks[name] = profile.memory_peak

        for release in profile.releases[:-1]:
            replicaset = generated_name(name, 10, rng)
            yield from self.release_series(name, release, [generated_name(replicaset, 5, rng) for _ in release.pods], rng)
        yield from self.release_series(name, profile.releases[-1], self.running_pods[name], rng)

    def release_series(self, workload: str, release: profiles.Release, pods: list[str], rng: random.Random) -> Iterator[Series]:
        replicaset = pods[0].rsplit("-", 1)[0]
        yield from owner_series(self.namespace, workload, replicaset, pods, release.ones)

        for pod, metrics in zip(pods, release.pods):
            labels = cadvisor_labels(self.namespace, pod, rng)
            for metric, chunks in metrics.items():
                yield {"__name__": metric, **labels}, chunks
            yield {"__name__": "kube_pod_container_status_restarts_total", "job": "kube-state-metrics",
                   "namespace": self.namespace, "pod": pod, "container": "app"}, release.zeros
