#!/usr/bin/env bash
# Runs the end-to-end and contract tests on real clusters, and always removes the clusters. Requires root and the cluster
# scripts in KAPR_KUBE_DIR. Without them, use tests/cluster or tests/e2e-context.sh.
#
#   tests/e2e.sh [--quick] [PART…] [-- NEXTEST ARGUMENTS]
#
# --quick runs the parts 1.38 and metrics, with the contract suite and the main tests of each feature.
#
# Each part has its own cluster. 1.38 needs the most CPU, so 1.37 and 1.34 start when it has ended. `alone` runs beside
# all of them, because its tests mostly wait. `metrics` runs last, with nothing beside it: a starved node misses scrapes
# and never throttles its pods.
#
#   1.38    Kubernetes 1.38.0-rc.0: the commands and the contract suite
#   1.37    Kubernetes 1.37.2: the contract suite, Argo CD, and evictions with and without the controllers
#   1.34    Kubernetes 1.34.4: the contract suite, Flux, and behavior that depends on the version
#   alone   1.38 with Prometheus: tests that fill the node or stop components
#   drain   1.38 with four simulated nodes: `evict --surge=preferred` beside `kubectl drain`
#   metrics 1.38 with Prometheus: the analysis tests; without --quick, then 1.34 for the contract of its metrics
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

kube=${KAPR_KUBE_DIR:-}
export CARGO_TERM_COLOR=never
parts=()
quick=false
while [ $# -gt 0 ]; do
  case $1 in
    --) shift; break ;;
    --quick) quick=true; shift ;;
    1.37 | 1.34 | 1.38 | alone | drain | metrics) parts+=("$1"); shift ;;
    *) echo "tests/e2e.sh: no part $1 (1.37, 1.34, 1.38, alone, drain, metrics)" >&2; exit 2 ;;
  esac
done
more=("$@")
if [ ${#parts[@]} = 0 ]; then
  if $quick; then parts=(1.38 metrics); else parts=(1.38 1.37 1.34 alone drain metrics); fi
fi

if [ ! -x "$kube/cluster" ] || [ "$(id -u)" != 0 ]; then
  echo "tests/e2e.sh: needs root, and the cluster scripts in KAPR_KUBE_DIR; without them, run: tests/cluster test" >&2
  exit 2
fi
if ! cargo nextest --version >/dev/null 2>&1; then
  echo "tests/e2e.sh: cargo-nextest is required: cargo install --locked cargo-nextest" >&2
  exit 2
fi

# Build first, so that no cluster waits for the compiler.
cargo nextest run --test it --no-run

folder=$(mktemp -d "${TMPDIR:-/tmp}/kapr-e2e.XXXXXX")
children=()
down() {
  local child dir
  for child in "${children[@]}"; do
    kill -TERM -- "-$child" 2>/dev/null || true
  done
  wait || true
  for dir in "$folder"/*/; do
    [ -d "$dir" ] && "$kube/cluster" down --dir "${dir%/}" || true
  done
  rm -rf "$folder"
}
trap down EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

source tests/e2e-common.sh
build_image "$folder"
for archive in gitops prometheus; do PATH=$("$kube/cluster" unpack $archive):$PATH; done

# up PART VERSION [OPTION…]: starts a cluster and exports its location.
up() {
  local dir=$folder/$1 minor=${2%%-*}
  minor=${minor%.*}
  # Serialized, because two kubelets that start together remove each other's socket.
  flock --close "$folder/up" "$kube/cluster" up --dir "$dir" --node --version "$2" "${@:3}" >/dev/null || return 1
  # containerd collects container stats every second, which costs a fifth of a CPU for 40 pods. The kubelet collects its own.
  sed -i 's/^restrict_oom_score_adj = .*/&\nstats_collect_period = "1h"/' "$dir/containerd.toml"
  "$kube/cluster" stop containerd --dir "$dir"
  "$kube/cluster" start containerd --dir "$dir" || return 1
  export "KAPR_E2E_${minor/./}=$dir" KAPR_TEST_KUBECONFIG="$dir/kubeconfig"
}

# prometheus PART: exports the URL of this cluster's Prometheus.
prometheus() {
  local dir=$folder/$1
  # A node with dozens of pods on two CPUs misses one-second scrapes.
  sed -i 's/scrape_interval: 1s, scrape_timeout: 1s/scrape_interval: 2s, scrape_timeout: 2s/' "$dir/prometheus.yml"
  "$kube/cluster" stop prometheus --dir "$dir"
  "$kube/cluster" start prometheus --dir "$dir" || return 1
  KAPR_TEST_PROMETHEUS=$(cat "$dir/prometheus-url")
  export KAPR_TEST_PROMETHEUS
}

# tests THREADS FILTER: runs the ignored tests that match; no match is a failure.
tests() {
  cargo nextest run --test it --run-ignored only --no-fail-fast --no-tests "$no_tests" --test-threads "$1" -E "($2) and ($scope)" "${more[@]}"
}

# A filter of the caller need not match in every group, but must match somewhere.
no_tests=fail
if [ ${#more[@]} -gt 0 ]; then no_tests=pass; fi

part() {
  local name=$1 failed=0 extras
  case $name in
    1.38)
      up "$name" 1.38.0-rc.0 || return 1
      tests 7 "not test(/V1_3[47]/) - $exclusive - $metrics" || failed=1
      ;;
    1.37)
      up "$name" 1.37.2 --argocd --eviction-controllers || return 1
      "$kube/cluster" stop eviction-controllers --dir "$folder/$name"
      extras=$("$kube/cluster" unpack extras)
      PATH=$extras:$("$kube/cluster" unpack base):$PATH
      kubectl --kubeconfig "$KAPR_TEST_KUBECONFIG" create -f "$extras/crds" || return 1
      kubectl --kubeconfig "$KAPR_TEST_KUBECONFIG" wait --for=condition=Established -f "$extras/crds" || return 1
      tests 6 "(test(/V1_37/) or $every_version) - $exclusive" || failed=1
      tests 1 "test(/V1_37/) and $exclusive" || failed=1
      ;;
    1.34)
      up "$name" 1.34.4 --flux || return 1
      tests 6 "(test(/V1_34/) or $every_version) - $exclusive - $metrics" || failed=1
      tests 1 "test(/V1_34/) and $exclusive" || failed=1
      ;;
    alone)
      up "$name" 1.38.0-rc.0 --prometheus || return 1
      prometheus "$name" || return 1
      tests 2 "$overlapping - test(/V1_3[47]/)" || failed=1
      tests 1 "$exclusive - $overlapping - test(/V1_3[47]/)" || failed=1
      ;;
    drain)
      "$kube/cluster" up --dir "$folder/$name" --version 1.38.0-rc.0 --fleet 4 >/dev/null || return 1
      eval "$("$kube/cluster" env --dir "$folder/$name")"
      python3 -B tests/drain.py "${CARGO_TARGET_DIR:-target}/debug/kubectl-kapr" || failed=1
      ;;
    metrics)
      up "$name" 1.38.0-rc.0 --prometheus || return 1
      prometheus "$name" || return 1
      tests 4 "$metrics - test(/V1_3[47]/)" || failed=1
      if ! $quick; then
        "$kube/cluster" down --dir "$folder/$name"
        up "$name" 1.34.4 --prometheus && prometheus "$name" || return 1
        tests 4 "$metrics and test(/V1_34/)" || failed=1
      fi
      ;;
  esac
  "$kube/cluster" down --dir "$folder/$name"
  return $failed
}

# run_part PART: prints the part's output when it ends.
run_part() {
  local result=passed
  (part "$1") </dev/null >"$folder/$1.log" 2>&1 || result=FAILED
  printf -- '--- %s: %s after %s s\n%s\n' "$1" "$result" "$SECONDS" "$(cat "$folder/$1.log")"
  [ $result = passed ]
}

# track PART…: runs 1.38 first, and then the other parts concurrently.
track() {
  local name pid pids=() failed=0
  set +m
  if [[ " $* " == *" 1.38 "* ]]; then run_part 1.38 || failed=1; fi
  for name in "$@"; do
    [ "$name" != 1.38 ] || continue
    run_part "$name" &
    pids+=($!)
  done
  for pid in "${pids[@]}"; do
    wait "$pid" || failed=1
  done
  return $failed
}

beside=() # runs beside the rest
rest=()
last=()
for name in "${parts[@]}"; do
  case $name in
    alone) beside+=("$name") ;;
    metrics) last+=("$name") ;;
    *) rest+=("$name") ;;
  esac
done
# Each in its own process group, so that a signal reaches all that it started.
set -m
track "${rest[@]}" &
children+=($!)
track "${beside[@]}" &
children+=($!)
set +m
failed=0
for child in "${children[@]}"; do
  wait "$child" || failed=1
done
set -m
track "${last[@]}" &
children=($!)
set +m
wait "${children[0]}" || failed=1
# The part `drain` does not use nextest.
[ "${parts[*]}" = drain ] || grep -qE 'Starting [1-9]' "$folder"/*.log || { echo "tests/e2e.sh: no test ran" >&2; failed=1; }
exit $failed
