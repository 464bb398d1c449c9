"""Harmful and harmless changes with kapr's default windows, against a VictoriaMetrics that scrapes the node like its Helm chart."""

import asyncio
import json
import os
import pathlib
import socket
import subprocess
import tempfile

from cases import CASES, Case
from environment import Environment, kubectl
from methods import under_load

# The low CPU limits can fail a liveness probe before any query. Only metrics show the OOM kills of orders-80mi.
CASE_NAMES = ("orders-15m", "catalog-30m", "orders-80mi", "orders-300m")
WARM_UP_SECONDS = 390  # The default window, discovery, a scrape and the ingestion delay.


async def scrape_config() -> dict:
    kubeconfig = json.loads(await kubectl("config", "view", "--minify", "--raw", "-o=json"))
    access = {"bearer_token": kubeconfig["users"][0]["user"]["token"], "tls_config": {"insecure_skip_verify": True}}
    port = pathlib.Path(os.environ["KAPR_TEST_CLUSTER"], "kubelet-port").read_text().strip()
    cadvisor = {"job_name": "cadvisor", "scheme": "https", "metrics_path": "/metrics/cadvisor", "honor_timestamps": False, **access,
                "static_configs": [{"targets": [f"127.0.0.1:{port}"]}],
                "metric_relabel_configs": [{"action": "labeldrop", "regex": "id|name|uid"}]}
    keep = {"pod_node_name": "localhost", "pod_container_port_name": "metrics", "pod_label_app": "orders|catalog"}
    labels = {"namespace": "namespace", "pod_name": "pod", "pod_container_name": "container"}
    pods = {"job_name": "pods",
            "kubernetes_sd_configs": [{"role": "pod", "api_server": kubeconfig["clusters"][0]["cluster"]["server"], **access}],
            "relabel_configs": [
                *({"source_labels": [f"__meta_kubernetes_{name}"], "regex": value, "action": "keep"} for name, value in keep.items()),
                *({"source_labels": [f"__meta_kubernetes_{name}"], "target_label": label} for name, label in labels.items())]}
    return {"global": {"scrape_interval": "30s"}, "scrape_configs": [cadvisor, pods]}


async def run_case(environment: Environment, case: Case, url: str) -> dict:
    flags = ["--analyze=auto", f"--prometheus-url={url}", "--steps=1,100%"]
    return await under_load(environment, case, WARM_UP_SECONDS,
                            lambda namespace: environment.rollout(namespace, case.workload, case.values, flags))


async def run(environment: Environment, rerun: bool) -> bool:
    """Runs the cases that have no cached result. Returns whether all produced one."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = f"127.0.0.1:{listener.getsockname()[1]}"
    with tempfile.TemporaryDirectory() as directory:
        config = pathlib.Path(directory, "scrape.json")
        config.write_text(json.dumps(await scrape_config()))
        command = [os.environ.get("KAPR_BENCH_VICTORIA", "victoria-metrics"), f"-storageDataPath={directory}/data", "-loggerLevel=ERROR",
                   f"-httpListenAddr={address}", f"-promscrape.config={config}", "-promscrape.maxScrapeSize=64MB", "-memory.allowedBytes=300MB"]
        with subprocess.Popen(command) as server:
            try:
                return all(await asyncio.gather(*(
                    environment.run_cached("victoria", case.name, case.values, rerun, run_case, case, f"http://{address}")
                    for case in CASES if case.name in CASE_NAMES)))
            finally:
                server.terminate()
