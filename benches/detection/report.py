"""Prints the cached results as Markdown tables."""

import collections
import json
import pathlib
import statistics
from datetime import datetime

import neighbor
from cases import CASES
from environment import load_results
from methods import first_measurement, harm, needs_confirmation

COLUMNS = {"rolling": "rolling update", "defaults": "kapr's defaults", "auto": "`--analyze auto --verify-startup`"}
KAPR_OUTCOMES = {0: "passed", 3: "failed", 4: "failed", 7: "refused", 11: "inconclusive"}
STOPPED = ("failed", "refused")


def print_table(header, rows):
    print("| " + " | ".join(header) + " |\n" + "|---" * len(header) + "|")
    for row in rows:
        print("| " + " | ".join(map(str, row)) + " |")
    print()


def events(run, kind):
    return [event for event in run.get("events", []) if event["kind"] == kind]


def verdicts(run):
    """Each measurement's evaluator and verdict, in order."""
    return [(event["look"]["evaluator"], event["look"]["outcome"].get("verdict", "Error")) for event in events(run, "Looked")]


def outcome(run):
    if "events" not in run:
        return "failed" if run["exitCode"] else "passed"
    return KAPR_OUTCOMES.get(run["exitCode"], f"exit code {run['exitCode']}")


def cause(run):
    """What stopped a kapr run: the evaluators that failed last, or the recorded cause of the rollback."""
    rollbacks = events(run, "RollbackStarted")
    failed = [evaluator for evaluator, verdict in dict(verdicts(run)).items() if verdict == "Fail"]
    return ", ".join(failed) or (rollbacks[0]["cause"]["reason"] if rollbacks else "")


def seconds_to_rollback(run: dict) -> int | None:
    """From the start of the first resize until the rollback has ended. None if there was no resize or no rollback."""
    if not (events(run, "StepStarted") and events(run, "RollbackStarted") and events(run, "Result")):
        return None
    resized, ended = (datetime.fromisoformat(events(run, kind)[0]["at"]) for kind in ("StepStarted", "Result"))
    return round((ended - resized).total_seconds())


def is_severe(run: dict) -> bool:
    return any(event["look"].get("severe") for event in events(run, "Looked"))


def cell(run):
    if run is None:
        return "not run"
    if outcome(run) == "passed":
        return "passed"
    seconds = seconds_to_rollback(run)
    details = [cause(run), is_severe(run) and "severe", "exposed" in run and f"{run['exposed']} exposed", seconds and f"{seconds} s"]
    return f"{outcome(run)} ({'; '.join(filter(None, details))})" if any(details) else outcome(run)


def summary(harmful, harmless):
    """One method's column, from its runs on the harmful and the harmless changes."""
    def count(runs, *outcomes):
        return sum(outcome(run) in outcomes for run in runs)

    early = [run for run in harmful if run["exposed"] <= 1]
    return {"harmful changes stopped": f"{count(harmful, *STOPPED)} of {len(harmful)}",
            "of these, with at most one pod exposed": count(early, *STOPPED),
            "harmful changes inconclusive": count(harmful, "inconclusive"),
            "harmful changes passed": count(harmful, "passed"),
            "pods exposed to harmful changes": sum(run["exposed"] for run in harmful),
            "harmless changes stopped (false alarms)": f"{count(harmless, *STOPPED)} of {len(harmless)}",
            "harmless changes inconclusive": count(harmless, "inconclusive"),
            "harmless changes passed": count(harmless, "passed")}


def ground_truths(results):
    """The harm of each case; None if it is harmless. Cached measurements replace the published ones of truth.json."""
    truth, confirmations, harms = load_results(results, "truth"), load_results(results, "confirm"), {}
    published = json.loads(pathlib.Path(__file__).with_name("truth.json").read_text())
    for case in CASES:
        if case.name in published:
            harms[case] = published[case.name]
        if not {case.name, case.reference().name} <= truth.keys():
            continue
        measurement = first_measurement(truth, case)
        if not needs_confirmation(measurement):
            harms[case] = harm(measurement)
        elif confirmation := confirmations.get(case.name):
            harms[case] = harm((confirmation["client"], confirmation["reference"]))
    return harms


def print_detection(results):
    harms, runs = ground_truths(results), {method: load_results(results, method) for method in COLUMNS}
    harmful, harmless = [case for case in harms if harms[case]], [case for case in harms if not harms[case]]
    columns = [summary(*([runs[method][case.name] for case in cases if case.name in runs[method]] for cases in (harmful, harmless)))
               for method in COLUMNS]
    print_table(["", *COLUMNS.values()], ([label, *(column[label] for column in columns)] for label in columns[0]))

    def cells(case):
        return [cell(runs[method].get(case.name)) for method in COLUMNS]

    print_table(["harmful change", "kind", "harm", *COLUMNS.values()],
                ([case.name, case.kind, harms[case], *cells(case)] for case in harmful))
    print_table(["harmless change", "kind", *COLUMNS.values()], ([case.name, case.kind, *cells(case)] for case in harmless))


def print_other_parts(results: pathlib.Path) -> None:
    cuts = {name: run for result in load_results(results, "neighbor").values() for name, run in result["runs"].items()}
    print_table(["request cut", "jobs, cut / unchanged", "harm", "result"], (
        [name, f"{run['jobs']} / {run['referenceJobs']:g}", neighbor.harm(run) or "none", cell(run)] for name, run in sorted(cuts.items())))
    print_table(["VictoriaMetrics", "result"], ([name, cell(run)] for name, run in load_results(results, "victoria").items()))

    harmful = {case.name for case, found in ground_truths(results).items() if found}
    runs = [run for name, run in load_results(results, "auto").items() if name in harmful] + list(filter(neighbor.harm, cuts.values()))
    times = collections.defaultdict(list)
    for run in runs:
        if (seconds := seconds_to_rollback(run)) is not None:
            times["severe harm" if is_severe(run) else events(run, "RollbackStarted")[0]["cause"]["reason"]].append(seconds)
    print_table(["seconds from resize to rollback", "runs", "shortest", "median", "longest"], (
        [reason, len(seconds), min(seconds), round(statistics.median(seconds)), max(seconds)] for reason, seconds in times.items()))


def print_replay(results):
    runs = load_results(results, "replay")
    if not runs:
        return
    by_recording, by_evaluator = collections.defaultdict(collections.Counter), collections.defaultdict(collections.Counter)
    for name, run in runs.items():
        by_recording[name.rpartition("-")[0]][outcome(run)] += 1
        for evaluator, verdict in dict(reversed(verdicts(run))).items():
            by_evaluator[evaluator][verdict] += 1
    total = by_recording["all"] = sum(by_recording.values(), collections.Counter())
    for title, counts, always in [("recording", by_recording, ["passed", "inconclusive", "failed"]),
                                  ("first measurement", by_evaluator, ["Pass", "Inconclusive", "Fail"])]:
        labels = list(dict.fromkeys([*always, *(label for counter in counts.values() for label in counter)]))
        print_table([title, "comparisons", *labels],
                    ([name, counter.total(), *(counter[label] for label in labels)] for name, counter in counts.items()))
    checks = [run["earlyChecks"] for run in runs.values()]
    print(f"Early checks: {sum(checks)}, at least {min(checks)} per comparison. Severe failures: {sum(map(is_severe, runs.values()))}.\n")


def print_conditions(results):
    names = ("truth", "confirm", *COLUMNS, "victoria", "replay", "neighbor")
    parts = {part: runs for part in names if (runs := list(load_results(results, part).values()))}
    print_table(["part", "runs", "minutes", "median load average", "binaries"], (
        [part, len(runs), round((max(run["ended"] for run in runs) - min(run["started"] for run in runs)) / 60),
         round(statistics.median(run["load"] for run in runs)), " ".join(sorted({run["binary"] for run in runs}))]
        for part, runs in parts.items()))


def print_report(results):
    print_detection(results)
    print_other_parts(results)
    print_replay(results)
    print_conditions(results)
