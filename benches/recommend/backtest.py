"""`benches/run backtest`: fits on 14 days of the Bitbrains trace (GWA-T-12) and tests on the next 7.

kapr and KRR read the first 14 days from Prometheus. The sweep uses a model of kapr's rules, which is compared with
kapr's own output. See docs/internals/recommend-benchmarks.md for the method and the credit."""

import argparse
import array
import bisect
import collections
import dataclasses
import functools
import itertools
import math
import pathlib
import random
import tempfile
import time

import harness
import synthetic
import tsdb
from synthetic import MIB

STEP_SECONDS = 300
DAY = 86400 // STEP_SECONDS
FIT, TEST = 14 * DAY, 7 * DAY
MIN_COVERAGE = 0.9
LOWERING = "kapr --lower-limits"
KEYS = "requests.cpu", "requests.memory", "limits.memory"


@dataclasses.dataclass(eq=False)
class Vm:
    """Usage in cores and bytes at every step of both periods, and the provisioned size as a container's values."""
    name: str
    cpu: array.array
    memory: array.array
    current: dict

    @functools.cached_property
    def sorted_test_usage(self):
        return {"cpu": array.array("d", sorted(self.cpu[FIT:])), "memory": array.array("d", sorted(self.memory[FIT:]))}

    def share_above(self, key, values):
        """The share of the test period with usage above this value."""
        return 1 - bisect.bisect_right(self.sorted_test_usage[key.split(".")[1]], values[key]) / TEST


def read_vm(path):
    """Returns None if the VM has too few samples, or was powered off. A gap repeats the previous sample."""
    rows, start = {}, None
    with path.open() as lines:
        for line in itertools.islice(lines, 1, None):
            # The header says milliseconds, but the times are in seconds.
            seconds, cores, _, _, cpu_percent, provisioned_kib, used_kib = map(float, line.split(";")[:7])
            start = start or seconds
            step = round((seconds - start) / STEP_SECONDS)
            if step >= FIT + TEST:
                break
            if cores and provisioned_kib:
                rows[step] = cores * cpu_percent / 100, round(used_kib * 1024), cores, provisioned_kib * 1024
    fit_samples = sum(step < FIT for step in rows)
    if fit_samples < FIT * MIN_COVERAGE or len(rows) - fit_samples < TEST * MIN_COVERAGE:
        return None
    row = rows[min(rows)]
    cpu, memory, cores, provisioned = zip(*[row := rows.get(step, row) for step in range(FIT + TEST)])
    limit = math.ceil(provisioned[FIT - 1] / MIB) * MIB
    # With a request equal to the limit, kapr would keep them equal.
    current = dict(zip(KEYS, (cores[FIT - 1], limit - MIB, limit)))
    return Vm(f"vm-{path.stem}", array.array("d", cpu), array.array("d", memory), current)


def fit_series(namespace, vms):
    """The fit period as series that end at the last multiple of the step."""
    encode = functools.partial(tsdb.encode_series, int(time.time()) // STEP_SECONDS * STEP_SECONDS * 1000)
    rng, ones = random.Random(0), encode(STEP_SECONDS * 1000, [1] * FIT)
    yield {"__name__": "prometheus_tsdb_head_series"}, ones
    pods = harness.running_pods(namespace)
    for vm in vms:
        [pod] = pods[vm.name]
        replicaset = pod.rsplit("-", 1)[0]
        yield from synthetic.owner_series(namespace, vm.name, replicaset, [pod], ones)
        labels = synthetic.cadvisor_labels(namespace, pod, rng)
        # With two samples in each step, rate() returns the trace's value.
        counter = list(itertools.accumulate(cores * STEP_SECONDS / 2 for cores in vm.cpu[:FIT] for _ in range(2)))
        yield {"__name__": "container_cpu_usage_seconds_total", **labels}, encode(STEP_SECONDS * 500, counter)
        yield {"__name__": "container_memory_working_set_bytes", **labels}, encode(STEP_SECONDS * 1000, vm.memory[:FIT])


def resources(vm):
    cores, request, limit = (vm.current[key] for key in KEYS)
    return {"requests": {"cpu": f"{cores:g}", "memory": f"{request // MIB}Mi"}, "limits": {"memory": f"{limit // MIB}Mi"}}


def run_tools(namespace, vms):
    """Each tool's values by VM. A value that a tool does not recommend stays as provisioned."""
    harness.create_deployments(namespace, {vm.name: resources(vm) for vm in vms}, replicas=1)
    with tempfile.TemporaryDirectory() as blocks:
        tsdb.write(pathlib.Path(blocks), fit_series(namespace, vms))
        with harness.prometheus(blocks) as server:
            results = {"kapr": harness.run_kapr(server.url, namespace)[0],
                       LOWERING: harness.run_kapr(server.url, namespace, "--lower-limits")[0],
                       "KRR": harness.run_krr(server.url, namespace, f"--timeframe_duration={STEP_SECONDS // 60}")[0]}
    print(f"{namespace}:", *(f"{tool} changes {sum(not set(KEYS).isdisjoint(new) for new in values.values())}" for tool, values in results.items()),
          f"of {len(vms)} VMs", flush=True)
    return {tool: {vm: {**vm.current, **values.get(vm.name, {})} for vm in vms} for tool, values in results.items()}


def percentile(values, rank):
    return sorted(values)[math.ceil(len(values) * rank / 100) - 1]


@functools.cache
def fit_usage(vm, days, rank):
    """The percentiles of CPU, in millicores, and of memory, each for the last week and the time before, and the memory peak."""
    start = FIT - days * DAY
    parts = [part for part in (slice(start, FIT - 7 * DAY), slice(max(start, FIT - 7 * DAY), FIT)) if part.start < part.stop]
    cpu, memory = ([percentile(usage[part], rank) for part in parts] for usage in (vm.cpu, vm.memory))
    return [round(cores * 1000) for cores in cpu], memory, max(vm.memory[start:FIT])


def recent_usage(usage: array.array) -> float:
    """The level of the last six hours, if it is new."""
    now, week_ago = (percentile(usage[end - DAY // 4:end], 84) for end in (FIT, FIT - 7 * DAY))
    return now if now > 1.25 * week_ago else 0


def round_cpu(millicores):
    step = 5 if millicores <= 100 else 10 if millicores <= 500 else 50 if millicores <= 2000 else 100
    return math.ceil(millicores / step) * step


def round_memory(size):
    step = max(4 * MIB, (1 << int(size).bit_length()) // 32)
    return math.ceil(size / step) * step


def model(vm, request_margin=15, limit_margin=25, days=14, rank=95, limit_floor_mib=64, lower_limits=True):
    """kapr's rules, by default with --lower-limits, for a Burstable container without a CPU limit, OOM kills or throttling.

    Unlike kapr, it also lowers a memory limit on less than 6 days of data, to show why kapr does not."""
    def value(current, usage, margin, round_up, floor, recent=0):
        floor = max(floor, round_up(recent * (100 + margin) / 100))
        proposed = max(round_up(usage * (100 + margin) / 100), min(floor, current))
        return current if abs(proposed - current) < current / 10 and usage <= current else proposed

    cpu, steady, peak = fit_usage(vm, days, rank)
    recent_cpu, recent_memory = max(*cpu, round(recent_usage(vm.cpu) * 1000)), max(*steady, recent_usage(vm.memory))
    limit = value(vm.current["limits.memory"], peak, limit_margin, round_memory,
                  limit_floor_mib * MIB if lower_limits else vm.current["limits.memory"])
    request = value(vm.current["requests.memory"], steady[-1], request_margin, round_memory, 32 * MIB, recent_memory)
    millicores = value(vm.current["requests.cpu"] * 1000, cpu[-1], request_margin, round_cpu, 10, recent_cpu)
    return dict(zip(KEYS, (millicores / 1000, min(request, limit - MIB), limit)))


def krr_model(vm):
    """KRR's `simple` strategy: the CPU percentile without a margin, and peak memory + 15 % as request and limit."""
    millicores, peak = round(percentile(vm.cpu[:FIT], 95) * 1000), max(vm.memory[:FIT])
    memory = max(math.ceil(peak * 1.15 / MIB), 100) * MIB
    return dict(zip(KEYS, (max(millicores, 10) / 1000, memory, memory)))


def print_row(label, values_by_vm):
    def freed(key):
        return 1 - sum(values[key] for values in values_by_vm.values()) / sum(vm.current[key] for vm in values_by_vm)

    def time_above(key):
        return sum(vm.share_above(key, values) for vm, values in values_by_vm.items()) / len(values_by_vm)

    exceeded = sum(vm.share_above("limits.memory", values) > 0 for vm, values in values_by_vm.items())
    shares = [measure(key) for key in KEYS[:2] for measure in (freed, time_above)] + [freed("limits.memory")]
    print(f"| {label} |", *(f"{share * 100:.1f} % |" for share in shares),
          f"{exceeded} ({exceeded / len(values_by_vm) * 100:.1f} %) |")


def print_model_error(actual):
    for key in KEYS:
        errors = [abs(model(vm)[key] / values[key] - 1) for vm, values in actual.items()]
        print(f"{key}: the model equals kapr for {sum(error < 1e-9 for error in errors)} of {len(errors)} VMs, "
              f"and is within 10 % for {sum(error <= 0.1 for error in errors)}")


def main():
    parser = argparse.ArgumentParser(prog="benches/run backtest", description=__doc__)
    parser.add_argument("months", nargs="+", type=pathlib.Path, metavar="DIR")
    parser.add_argument("--model-only", action="store_true", help="run neither kapr nor KRR")
    arguments = parser.parse_args()
    vms, results = [], collections.defaultdict(dict)
    for month in arguments.months:
        month_vms = list(filter(None, map(read_vm, sorted(month.glob("*.csv")))))
        if not month_vms:
            parser.error(f"{month} has no CSV file with 21 days of samples")
        vms += month_vms
        if not arguments.model_only:
            for tool, values in run_tools(f"bitbrains-{month.name}", month_vms).items():
                results[tool].update(values)
    print(f"| {len(vms)} VMs | CPU requests freed | time above CPU request | memory requests freed "
          "| time above memory request | memory limits freed | VMs above memory limit |\n|---" + "|--:" * 6 + "|")
    print_row("as provisioned", {vm: vm.current for vm in vms})
    for tool, values in results.items():
        print_row(tool, values)
    print_row("model of KRR", {vm: krr_model(vm) for vm in vms})
    print_row("model of kapr", {vm: model(vm, lower_limits=False) for vm in vms})
    print_row(f"model of {LOWERING}", {vm: model(vm) for vm in vms})
    sweep = {"request_margin": (0, 30, 50), "limit_margin": (0, 15, 35, 50, 100), "days": (1, 3, 7), "rank": (90, 99),
             "limit_floor_mib": (32, 128, 256, 512)}
    for parameter, settings in sweep.items():
        for setting in settings:
            print_row(f"{parameter} {setting}", {vm: model(vm, **{parameter: setting}) for vm in vms})
    if results:
        print_model_error(results[LOWERING])


if __name__ == "__main__":
    main()
