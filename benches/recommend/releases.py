"""`benches/run releases`: the cost of `status --verify -A` without records. See benches/README.md."""

import argparse
import json
import pathlib
import tempfile
import time

import harness
import profiles
import synthetic
import tsdb

NAMESPACE = "releases"
LOWERED = {"requests": {"cpu": "750m", "memory": "900Mi"}, "limits": {"cpu": "2", "memory": "1536Mi"}}


def api_requests() -> int:
    """All that kapr has sent, from the audit log."""
    log = pathlib.Path(harness.required_env("KAPR_TEST_CLUSTER")) / "log/audit.jsonl"
    events = map(json.loads, log.read_text().splitlines())
    return len({event["auditID"] for event in events if "kapr" in event.get("userAgent", "")})


def release_cuts(names: list[str]) -> None:
    """Returns when the old pods are gone."""
    harness.create(NAMESPACE, [harness.deployment(NAMESPACE, name, LOWERED, profiles.REPLICAS) for name in names])
    harness.kubectl("rollout", "status", "deployment", "-n", NAMESPACE, "--timeout=10m", *names)


def print_row(blocks: pathlib.Path) -> None:
    """Each check gets a new Prometheus."""
    earlier_requests = api_requests()
    with harness.prometheus(blocks) as server:
        command = [harness.required_env("KAPR_BENCH_BINARY"), "status", "--verify", "-A", "-o=json", f"--prometheus-url={server.url}"]
        output, usage = harness.measure(command)
        queries = server.usage()["queries"]

    checked = sum(1 for item in json.loads(output)["items"] if item["followUp"])
    requests = api_requests() - earlier_requests
    print(f"| {checked} | {usage['wall']:.1f} s | {requests} | {queries:.0f} | {usage['mb']:.0f} MB |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(prog="benches/run releases", description=__doc__)
    parser.add_argument("--workloads", type=int, default=500)
    parser.add_argument("--cuts", type=int, default=50)
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()

    names = [synthetic.workload_name(number) for number in range(arguments.workloads)]
    harness.create_deployments(NAMESPACE, dict.fromkeys(names, synthetic.RESOURCES), profiles.REPLICAS)
    print("| checked workloads | time | API requests | queries | peak memory |")
    with tempfile.TemporaryDirectory() as directory:
        print_row(pathlib.Path(directory, "empty"))

        release_cuts(names[:arguments.cuts])
        blocks = pathlib.Path(directory, "history")
        history = synthetic.History(NAMESPACE, arguments.workloads, time.time(), harness.running_pods(NAMESPACE))
        tsdb.write(blocks, history.series())
        for _ in range(arguments.rounds):
            print_row(blocks)


if __name__ == "__main__":
    main()
