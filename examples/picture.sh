#!/usr/bin/env bash
# The session of the README's picture, on the sandbox. record_svg.rs has the command that records it.
set -euo pipefail
scratch=$(mktemp -d)
export KUBECONFIG=$scratch/kubeconfig
kubectl-kapr sandbox --write-kubeconfig "$KUBECONFIG" >/dev/null 2>&1 &
sandbox=$!
trap 'kill "$sandbox"; rm -rf "$scratch"' EXIT
for _ in {1..100}; do [ -s "$KUBECONFIG" ] || sleep 0.2; done
kubectl wait pods -n shop -l app=api --for=condition=Ready --timeout=1m >/dev/null

# The analysis needs a baseline, for which Prometheus must have scraped the pods.
scrapes='/api/v1/namespaces/monitoring/services/prometheus:web/proxy/api/v1/query?query=container_memory_working_set_bytes%5B1m%5D'
for _ in {1..60}; do
  kubectl get --raw "$scrapes" | jq -e '.data.result[0].values | length > 15' >/dev/null && break
  sleep 1
done

show() {
  printf '\e[1;32m$\e[0m \e[1m%s\e[0m\n' "$1"
  eval "$1"
}

show 'kubectl kapr rollout deployment/api -n shop --requests=cpu=250m \
    --verify --persist=adopt --steps 1,100% --pause 0s --min-ready 1s \
    --lookback 10s --collection-lag 2s'
show 'kubectl get pods -n shop -l app=api'
