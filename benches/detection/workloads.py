"""The workloads of the benchmark: real programs with generous resources, and the requests they receive."""

import dataclasses
import pathlib
import shutil

REQUESTS_PER_SECOND = 5  # For each replica.
PORT = 8080


def http_get(path):
    return f"GET {path} HTTP/1.1\r\nHost: bench\r\nAccept-Encoding: gzip\r\nConnection: close\r\n\r\n".encode()


def web_traffic(heavy=0.0, unavailable=0.0):
    """Mostly cheap requests, with the given shares of expensive ones and of upstream errors."""
    return lambda rng: http_get(rng.choices(["/heavy", "/unavailable", "/"], [heavy, unavailable, 1 - heavy - unavailable])[0])


def download_traffic(rng):
    return http_get(f"/downloads/{rng.randrange(96):02}")


def cache_traffic(rng):
    """Reads, and writes of new 64 KiB entries that fill the cache up to `maxmemory`."""
    if rng.random() < 0.4:
        return f"GET key:{rng.randrange(4000)}\r\nQUIT\r\n".encode()
    return f"SETRANGE page:{rng.getrandbits(48)} 65000 x\r\nQUIT\r\n".encode()


@dataclasses.dataclass(frozen=True, eq=False)
class Workload:
    name: str
    command: list
    traffic: object
    memory: str
    cpu_limit: str = "500m"
    environment: dict = dataclasses.field(default_factory=dict)
    metrics_port: int = 0
    speaks_http: bool = True

    def deployment(self, programs: pathlib.Path, replicas: int) -> dict:
        check = {"httpGet": {"path": "/healthz", "port": PORT}} if self.speaks_http else {"tcpSocket": {"port": PORT}}
        mounts = {"/usr": "/usr", "/lib": "/usr/lib", "/lib64": "/usr/lib64", "/opt/programs": str(programs)}
        mounts.update({str(path): str(path) for path in pathlib.Path("/etc").glob("java-*-openjdk")})
        container = {
            "name": "app", "image": "kapr.test/busybox:1", "imagePullPolicy": "Never", "workingDir": "/opt/programs",
            "command": self.command,
            "resources": {"requests": {"cpu": "40m", "memory": self.memory}, "limits": {"cpu": self.cpu_limit, "memory": self.memory}},
            "env": [{"name": name, "value": str(value)} for name, value in self.environment.items()],
            "ports": [{"name": "metrics", "containerPort": self.metrics_port}] if self.metrics_port else [],
            "startupProbe": {**check, "periodSeconds": 2, "failureThreshold": 10},
            "readinessProbe": {**check, "periodSeconds": 5}, "livenessProbe": check,
            "volumeMounts": [{"name": "tmp", "mountPath": "/tmp"}] + [
                {"name": f"host-{index}", "mountPath": path, "readOnly": True} for index, path in enumerate(mounts)]}
        pod = {
            "containers": [container], "terminationGracePeriodSeconds": 1, "automountServiceAccountToken": False,
            "securityContext": {"runAsUser": 65534},
            "volumes": [{"name": "tmp", "emptyDir": {}}] + [
                {"name": f"host-{index}", "hostPath": {"path": path}} for index, path in enumerate(mounts.values())]}
        labels = {"app": self.name}
        return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": self.name}, "spec": {
            "replicas": replicas, "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": pod}}}


NODE = ["/usr/bin/node", "--expose-gc", "server.js"]
GUNICORN = ["/usr/bin/python3", "-m", "gunicorn", "--preload", "--workers=2", f"--bind=:{PORT}", "server:app"]
PYTHON_ENVIRONMENT = {"PYTHONPATH": "python", "PROMETHEUS_MULTIPROC_DIR": "/tmp", "HOME": "/tmp"}
JAVA = [str(pathlib.Path(shutil.which("java") or "java").resolve()), "-XX:TieredStopAtLevel=1"]
NGINX = "/usr/sbin/nginx -e stderr -c /opt/programs/nginx.conf"
WRITE_DOWNLOADS = "mkdir -p /tmp/downloads && /usr/bin/head -c 48M /dev/zero | /usr/bin/split -d -a 2 -b 512K - /tmp/downloads/"
REDIS = ["/usr/bin/redis-server", "--port", str(PORT), "--protected-mode", "no", "--save", "", "--maxmemory", "96mb",
         "--maxmemory-policy", "allkeys-lru"]

WORKLOADS = {workload.name: workload for workload in [
    Workload("catalog", NODE, web_traffic(heavy=0.04), "512Mi", environment={"IMPORT_MIB": 150}, metrics_port=9464),
    Workload("exporter", NODE, web_traffic(), "512Mi", environment={"EXPORT_MIB": 80, "EXPORT_SECONDS": 25}, metrics_port=9464),
    Workload("archiver", NODE, web_traffic(), "512Mi", environment={"EXPORT_MIB": 80, "EXPORT_SECONDS": 300}, metrics_port=9464),
    Workload("orders", GUNICORN, web_traffic(heavy=0.03), "256Mi", environment={**PYTHON_ENVIRONMENT, "REPORT_MIB": 48},
             metrics_port=PORT),
    Workload("invoices", GUNICORN, web_traffic(heavy=0.03, unavailable=0.01), "256Mi",
             environment={**PYTHON_ENVIRONMENT, "REPORT_MIB": 48, "REPORT_IN_CHILD": 1}, metrics_port=PORT),
    Workload("inventory", [*JAVA, "-Dcache.mib=100", "-Dreport.mib=40", "Server"], web_traffic(heavy=0.03), "1Gi", "1"),
    Workload("billing", [*JAVA, "-Xms256m", "-Xmx256m", "-Dcache.mib=40", "-Dreport.mib=40", "Server"], web_traffic(heavy=0.03),
             "768Mi", "1"),
    Workload("cache", REDIS, cache_traffic, "256Mi", speaks_http=False),
    Workload("gateway", NGINX.split(), web_traffic(heavy=0.04), "128Mi"),
    Workload("downloads", ["sh", "-c", f"{WRITE_DOWNLOADS} && exec {NGINX}"], download_traffic, "256Mi"),
    Workload("search", NODE, web_traffic(heavy=0.06), "512Mi", metrics_port=9464),
    Workload("reports", GUNICORN, web_traffic(heavy=0.05), "256Mi", environment={**PYTHON_ENVIRONMENT, "REPORT_MIB": 32},
             metrics_port=PORT),
    Workload("proxy", NGINX.split(), web_traffic(heavy=0.06), "128Mi"),
    Workload("ledger", [*JAVA, "-Xmx256m", "-Dcache.mib=20", "-Dreport.mib=30", "Server"], web_traffic(heavy=0.05), "512Mi", "1"),
]}
