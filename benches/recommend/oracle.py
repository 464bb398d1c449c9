"""`benches/run oracle`: `recommend` reads two weeks of known demand from Prometheus, and is judged on the third.

With KAPR_BENCH_KRR, it also runs KRR. See benches/README.md."""

import argparse
import itertools
import json
import multiprocessing
import os
import pathlib
import random
import sys
import tempfile
import time
from collections.abc import Iterator

import demand
import future
import harness
import judge
import rough_data
import synthetic
import tsdb
from demand import ASK, HOUR, Pod, Workload
from judge import Truth, Values

NAMESPACE = "oracle"
Series = tuple[dict[str, str], list[tsdb.Chunk]]
Answers = dict[str, Values]


def manifests(workload: Workload) -> Iterator[dict]:
    resources: dict[str, dict[str, str]] = {}
    for key, value in workload.resources.items():
        section, name = key.split(".")
        resources.setdefault(section, {})[name] = f"{round(value * 1000)}m" if name == "cpu" else str(int(value))
    if workload.kind == "cronjob":
        yield harness.cron_job(NAMESPACE, workload.name, resources)
        return
    yield harness.deployment(NAMESPACE, workload.name, resources, workload.replicas_when_asked())
    if workload.kind == "hpa":
        yield harness.cpu_autoscaler(NAMESPACE, workload.name, workload.replicas, demand.HPA_TARGET)


def pod_series(workload: Workload, pod: Pod, name: str, zero: int) -> Iterator[Series]:
    """The pod's series until an hour after ASK. `zero` is the time of the first minute."""
    cores, memory = (pod.during(resource, 0, ASK + HOUR) for resource in judge.RESOURCES)
    last_ms, scrapes = (zero + (pod.start + len(cores)) * 60) * 1000, {"hpa": 2, "cronjob": 4}.get(workload.kind, 1)
    steps = (round(value * 60 / scrapes * 1024) / 1024 for value in cores for _ in range(scrapes))
    # Where pods are summed, a new pod's first sample must come after the last one of the pod that it replaces.
    counter = list(itertools.accumulate(steps, initial=None if workload.kind == "hpa" else 0.0))
    labels = {"namespace": NAMESPACE, "pod": name, "container": "app", "job": "kubelet", "image": "example.com/app:1"}
    yield ({"__name__": "container_cpu_usage_seconds_total", **labels},
           tsdb.encode_series(last_ms, 60_000 // scrapes, counter))
    yield ({"__name__": "container_memory_working_set_bytes", **labels},
           tsdb.encode_series(last_ms - 30_000, 60_000, [size // 65536 * 65536 for size in memory]))


def owner_series(workload: Workload, owners: dict[str, list[str]], ones: list[tsdb.Chunk]) -> Iterator[Series]:
    """From these, KRR finds the pods of each ReplicaSet or Job."""
    for owner, pods in owners.items():
        for labels, chunks in synthetic.owner_series(NAMESPACE, workload.name, owner, pods, ones):
            if workload.kind == "cronjob" and "replicaset" in labels:
                labels = {**labels, "__name__": "kube_job_owner", "job_name": owner, "owner_kind": "CronJob"}
            elif workload.kind == "cronjob" and "owner_kind" in labels:
                labels = {**labels, "owner_kind": "Job"}
            yield labels, chunks


def generate(workload: Workload, running: list[str], zero: int) -> tuple[Truth, list[Series]]:
    pods, rng, series = list(workload.pods()), random.Random(workload.name), []
    owners: dict[str, list[str]] = {}
    for pod in (pod for pod in pods if pod.start < ASK + HOUR):
        if workload.kind == "cronjob":
            owner = f"{workload.name}-{zero // 60 + pod.start}"
        else:
            owner = synthetic.generated_name(workload.name, 10, random.Random(pod.generation))
        name = running.pop() if running and pod.start <= ASK < pod.end else synthetic.generated_name(owner, 5, rng)
        owners.setdefault(name.rsplit("-", 1)[0], []).append(name)
        series += pod_series(workload, pod, name, zero)
    series += owner_series(workload, owners, tsdb.encode_series((zero + (ASK - 3 * HOUR) * 60) * 1000, 60_000, [1]))
    return Truth(workload, pods), series


def back_fill(workloads: list[Workload], rough: list[rough_data.Case], blocks: pathlib.Path, zero: int) -> dict[str, Truth]:
    running = harness.running_pods(NAMESPACE)
    with multiprocessing.Pool() as pool:
        results = pool.starmap(generate, [(workload, running.get(workload.name, []), zero) for workload in workloads], 1)
    # KRR reads the length of the history from this series.
    head = {"__name__": "prometheus_tsdb_head_series"}, tsdb.encode_series((zero + ASK * 60) * 1000, 240_000, [1] * (ASK // 4))
    rough_series = rough_data.all_series(rough, zero + (ASK + HOUR) * 60)
    samples = tsdb.write(blocks, itertools.chain([head], rough_series, *(series for _, series in results)))
    print(f"{len(workloads)} workloads, {sum(map(len, running.values()))} running pods, {samples:,} samples", flush=True)
    return {truth.workload.name: truth for truth, _ in results}


def recommend(url: str, seconds: int, namespace: str, *flags: str) -> dict:
    with future.at(seconds) as later:
        output, _ = harness.measure([*later, harness.required_env("KAPR_BENCH_BINARY"), "recommend", "-n", namespace,
                                     f"--prometheus-url={url}", "-o=json", *flags])
    return dict(json.loads(output))


def percentile_violations(url: str, seconds: int, truths: dict[str, Truth], default: Answers) -> Iterator[str]:
    for percentile in judge.PERCENTILES:
        _, unrounded = ask(url, seconds, truths, f"--cpu-percentile={percentile}", f"--memory-percentile={percentile}")
        for name in unrounded.keys() & default.keys():
            texts = judge.missed_percentile(truths[name], percentile, unrounded[name], default[name])
            yield from (f"property 11, p{percentile}: {name}: {text}" for text in texts)


def ask(url: str, seconds: int, truths: dict[str, Truth], *flags: str) -> tuple[Answers, Answers]:
    """Each workload's values, and the same before rounding and the minimum change."""
    final, unrounded = {}, {}
    for workload in recommend(url, seconds, NAMESPACE, *flags)["workloads"]:
        name = workload["workload"]["name"]
        final[name] = unrounded[name] = truths[name].workload.resources
        for container in workload["containers"]:
            not_resizable = (container["notResizable"] or {}).get("values", {})
            final[name] = {**final[name], **harness.values(container["recommended"]), **harness.values(not_resizable)}
            unrounded[name] = {**final[name], **harness.values(container.get("unrounded", {}))}
            if millicores := (container["usage"] or {}).get("cpuTotalPeak"):
                final[name][judge.TOTAL_PEAK] = millicores / 1000
        if workload["skipped"]:
            del final[name], unrounded[name]
    return final, unrounded


def violations(pairs: list[tuple[Workload, Workload]], truths: dict[str, Truth],
               runs: dict[str, list[tuple[Answers, Answers]]]) -> Iterator[str]:
    for mode, ((final, unrounded), (_, later)) in runs.items():
        yield from (f"{mode}: {name} is skipped" for name in truths if name not in final or name not in later)
        for name in final.keys() & later.keys():
            truth = truths[name]
            found = {1: judge.exceeded_limits(truth, final[name]), 2: judge.changes_with_time(truth, unrounded[name], later[name]),
                     4: judge.added_pods(truth, final[name]), 5: judge.unsupported_raises(truth, final[name], unrounded[name]),
                     6: judge.inflated_total(truth, final[name])}
            yield from (f"property {number}, {mode}: {name}: {text}" for number, texts in found.items() for text in texts)
    unrounded = runs["kapr"][0][1]
    for few, many in ((few, many) for few, many in pairs if few.name in unrounded and many.name in unrounded):
        texts = judge.changes_with_pods(few, unrounded[few.name], unrounded[many.name])
        yield from (f"property 3, kapr: {few.name} with {few.replicas} and {many.replicas} pods: {text}" for text in texts)


def print_row(label: str, truths: dict[str, Truth], answers: Answers) -> list[float]:
    """Returns the shares freed and above, of the third week's pod time. A value that a tool does not recommend stays as provisioned."""
    rows = [(truth, {**truth.workload.resources, **answers.get(name, {})}, len(truth.third_week["cpu"])) for name, truth in truths.items()]
    cells = []
    for key in "requests.cpu", "requests.memory":
        before = sum(truth.workload.resources[key] * minutes for truth, _, minutes in rows)
        cells.append(1 - sum(values[key] * minutes for _, values, minutes in rows) / before)
        cells.append(sum(truth.minutes_above(key, values) for truth, values, _ in rows) / sum(minutes for *_, minutes in rows))
    killed = sum(truth.minutes_above("limits.memory", values) > 0 for truth, values, _ in rows)
    added = sum(bool(list(judge.added_pods(truth, values))) for truth, values, _ in rows)
    print(f"| {label} |", *(f"{share * 100:.1f} % |" for share in cells), f"{killed} | {added} |")
    return cells


def main() -> None:
    parser = argparse.ArgumentParser(prog="benches/run oracle", description=__doc__)
    parser.add_argument("--workloads", type=int, default=200)
    parser.add_argument("--max-pods", type=int)
    parser.add_argument("--seed", type=int, default=1)
    arguments = parser.parse_args()
    pairs, rng = demand.draw_pairs(arguments.seed, arguments.workloads, arguments.max_pods), random.Random(arguments.seed)
    workloads = list(itertools.chain(*pairs))
    harness.create(NAMESPACE, [item for workload in workloads for item in manifests(workload)])
    rough = rough_data.draw(arguments.seed)
    harness.create(rough_data.NAMESPACE, [item for case in rough for item in case.manifests])
    # In the future, so that the cluster's certificates are valid, and at a minute that the seed decides.
    now = (int(time.time()) // 3600 + 1) * 3600 + rng.randrange(3600)
    times = now + 1, now + rng.randrange(30 * 60, 59 * 60)
    with tempfile.TemporaryDirectory() as blocks:
        truths = back_fill(workloads, rough, pathlib.Path(blocks), now - ASK * 60)
        with harness.prometheus(blocks) as server:
            modes = {"kapr": [], "kapr --lower-limits": ["--lower-limits"], "kapr --overcommit-memory": ["--overcommit-memory"]}
            runs = {mode: [ask(server.url, seconds, truths, *flags) for seconds in times] for mode, flags in modes.items()}
            found = list(rough_data.violations(rough, recommend(server.url, times[1], rough_data.NAMESPACE, "--lower-limits")))
            found += percentile_violations(server.url, times[0], truths, runs["kapr"][0][1])
            answers = {"as provisioned": {}, **{mode: results[0][0] for mode, results in runs.items()}}
            if "KAPR_BENCH_KRR" in os.environ:
                # Its queries end at the server's present, which is up to two hours earlier.
                output, _ = harness.measure([*harness.krr_command(NAMESPACE), f"--prometheus-url={server.url}"])
                answers["KRR"] = harness.krr_values(output)
                print(f"KRR has values for {sum(map(bool, answers['KRR'].values()))} workloads")
    print("| | CPU requests freed | pod time above | memory requests freed | pod time above | above the memory limit "
          "| HPAs that add pods |\n|---" + "|--:" * 6 + "|")
    shares = {label: print_row(label, truths, values) for label, values in answers.items()}["kapr"]
    found += sorted(violations(pairs, truths, runs))
    # The properties also hold for values that never change, or that are far too low.
    if min(shares[0::2]) <= 0 or max(shares[1::2]) > 0.05:
        found.append("kapr frees nothing, or its pods are above a request for over 5 % of their time")
    print(*found, f"seed {arguments.seed}: {len(found)} violations", sep="\n")
    sys.exit(bool(found))


if __name__ == "__main__":
    main()
