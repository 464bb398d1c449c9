"""Empties a node with a dozen ordinary workloads, by `kubectl drain` and by `evict --surge=preferred`, and compares.

`.ci/clusters drain` runs it, with the binary as its argument, on a cluster of four simulated nodes.
"""

import json
import subprocess
import sys
import threading

ZONE = "topology.kubernetes.io/zone"
HOST = "kubernetes.io/hostname"
ZONES = {"fleet-1": "a", "fleet-2": "b", "fleet-3": "a", "fleet-4": "b"}
SPREAD = ["spread", "hashed", "apart"]
SURGING = {"single", "pair", "hashed", "lone", "hosts"}


def run(*command, stdin=""):
    result = subprocess.run(command, input=stdin, text=True, capture_output=True, timeout=300, check=False)
    assert result.returncode == 0, (command, result.stdout, result.stderr)
    return result


def selector(name):
    return {"matchLabels": {"app": name}}


def workload(name, pod=None, kind="Deployment", **spec):
    containers = [{"name": "app", "image": "kapr.test/busybox:1"}]
    spec["template"] = {"metadata": {"labels": {"app": name}}, "spec": {"containers": containers, **(pod or {})}}
    if kind != "Job":
        spec["selector"] = selector(name)
    return resource("batch/v1" if kind == "Job" else "apps/v1", kind, name, spec)


def resource(version, kind, name, spec):
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}


def spread(name, **more):
    rule = {"maxSkew": 1, "topologyKey": ZONE, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": selector(name)}
    return {"topologySpreadConstraints": [{**rule, **more}]}


def repelling(name, key):
    terms = [{"topologyKey": key, "labelSelector": selector(name)}]
    return {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}}


def on_first_node(namespace):
    size = {"storage": "1Gi"}
    modes = {"accessModes": ["ReadWriteOnce"]}
    return [
        resource("v1", "PersistentVolume", namespace, {"capacity": size, "hostPath": {"path": "/data"}, **modes}),
        resource("v1", "PersistentVolumeClaim", "data", {"resources": {"requests": size}, **modes}),
        resource("policy/v1", "PodDisruptionBudget", "pair", {"minAvailable": 1, "selector": selector("pair")}),
        workload("single"),
        workload("pair", replicas=2),
        workload("lone", spread("lone")),
        workload("recreate", strategy={"type": "Recreate"}),
        workload("nosurge", strategy={"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}),
        workload("claim", {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}),
        workload("db", kind="StatefulSet"),
        workload("batch", {"restartPolicy": "Never"}, kind="Job"),
    ]


def in_both_zones():
    return [
        workload("spread", spread("spread"), replicas=2),
        workload("hashed", spread("hashed", matchLabelKeys=["pod-template-hash"]), replicas=2),
        workload("apart", repelling("apart", ZONE), replicas=2),
        workload("hosts", repelling("hosts", HOST), replicas=2),
    ]


class Pods:
    """The ready pods of a namespace by workload, and the workloads that have lost their last one."""

    def __init__(self, watch):
        self.ready = {}
        self.down = set()
        self.changed = threading.Condition()
        threading.Thread(target=self.follow, args=[watch.stdout], daemon=True).start()

    def follow(self, lines):
        for line in lines:
            event = json.loads(line)
            with self.changed:
                self.record(event["type"], event["object"])
                self.changed.notify_all()

    def record(self, change, pod):
        metadata = pod["metadata"]
        app = metadata["labels"]["app"]
        nodes = self.ready.setdefault(app, {})
        conditions = {one["type"]: one["status"] for one in pod["status"].get("conditions", [])}
        # A simulated node can report a pod as ready before it is scheduled.
        is_ready = conditions.get("Ready") == "True" and "nodeName" in pod["spec"]
        if is_ready and change != "DELETED" and "deletionTimestamp" not in metadata:
            nodes[metadata["uid"]] = pod["spec"]["nodeName"]
        elif nodes.pop(metadata["uid"], None) and not nodes:
            self.down.add(app)

    def count_beside(self, node):
        return sum(own != node for nodes in self.ready.values() for own in nodes.values())

    def wait_for(self, count, beside=None):
        with self.changed:
            assert self.changed.wait_for(lambda: self.count_beside(beside) == count, 120), self.ready

    def zones(self, app):
        return len({ZONES[node] for node in self.ready[app].values()})


def create(namespace, objects):
    run("kubectl", "create", "-n", namespace, "-f", "-", stdin="".join(map(json.dumps, objects)))


def empty_node(namespace, *command):
    run("kubectl", "create", "namespace", namespace)
    watching = ["kubectl", "get", "--raw", f"/api/v1/namespaces/{namespace}/pods?watch=true"]
    with subprocess.Popen(watching, stdout=subprocess.PIPE, text=True) as watch:
        try:
            pods = Pods(watch)
            run("kubectl", "cordon", *ZONES)
            run("kubectl", "uncordon", "fleet-1")
            create(namespace, on_first_node(namespace))
            pods.wait_for(9)
            run("kubectl", "uncordon", "fleet-2")
            create(namespace, in_both_zones())
            pods.wait_for(17)

            run("kubectl", "uncordon", *ZONES)
            run("kubectl", "cordon", "fleet-1")
            result = run(*command)
            assert not run("kubectl", "get", "pods", "-A", "--field-selector=spec.nodeName=fleet-1").stdout
            pods.wait_for(17, beside="fleet-1")
            return pods, result.stderr
        finally:
            watch.terminate()


def main():
    for node, zone in ZONES.items():
        run("kubectl", "label", "node", node, f"{ZONE}={zone}", "--overwrite")
    drained, _ = empty_node("drain", "kubectl", "drain", "fleet-1")
    moved, warnings = empty_node("surge", sys.argv[1], "evict", "--node", "fleet-1", "--surge=preferred", "--yes")
    print(f"{warnings}\ndown by drain: {sorted(drained.down)}\ndown by kapr: {sorted(moved.down)}")

    for app in SPREAD:
        assert moved.zones(app) >= drained.zones(app), app
    assert not moved.down & SURGING
    for app in moved.down:
        # A Job serves nothing, and starts over.
        phrase = "evicted without it" if app == "batch" else "causes downtime"
        assert any(phrase in line and f" {app}-" in line for line in warnings.splitlines()), app


if __name__ == "__main__":
    main()
