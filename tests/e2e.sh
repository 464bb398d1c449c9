#!/usr/bin/env bash
# The end-to-end and contract tests on real clusters. A cluster is taken down whatever happens. Needs root (a real node)
# and the folder that brings clusters up: KAPR_KUBE_DIR, by default ../shared/kube beside the repository.
#
#   tests/e2e.sh [PART…] [-- MORE ARGUMENTS OF THE TEST RUNNER]
#
# Each part has a cluster of its own. The last one runs beside the others: most of its tests wait most of the time.
#
#   1.38    Kubernetes 1.38.0-rc.0: the commands and the contract suite
#   1.37    Kubernetes 1.37.2: what a version can change, and the eviction controllers, which it can be without
#   1.34    Kubernetes 1.34.4: what a version can change
#   alone   1.38 again: tests that use up the node or take parts of the cluster away, one by one; then the analyses, which
#           want a node that answers in time
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

kube=${KAPR_KUBE_DIR:-$PWD/../shared/kube}
export KAPR_KUBE_DIR=$kube CARGO_TERM_COLOR=never
parts=()
while [ $# -gt 0 ]; do
  case $1 in
    --) shift; break ;;
    1.37 | 1.34 | 1.38 | alone) parts+=("$1"); shift ;;
    *) echo "tests/e2e.sh: no part $1 (1.37, 1.34, 1.38, alone)" >&2; exit 2 ;;
  esac
done
more=("$@")
[ ${#parts[@]} -gt 0 ] || parts=(1.38 1.37 1.34 alone)

if [ ! -x "$kube/cluster" ] || [ "$(id -u)" != 0 ]; then
  echo "tests/e2e.sh: no cluster (needs root and $kube/cluster; KAPR_KUBE_DIR names another folder)" >&2
  exit 2
fi
if ! cargo nextest --version >/dev/null 2>&1; then
  echo "tests/e2e.sh: no cargo-nextest, which keeps tests apart that disturb each other (cargo install cargo-nextest)" >&2
  exit 2
fi

# Built before, so that no cluster waits for the compiler.
cargo nextest run --no-run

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

# The binary as an image. It links the C library in, which takes a second; a release is built for musl.
case $(uname -m) in aarch64) arch=arm64 ;; *) arch=amd64 ;; esac
cargo rustc -q --bin kubectl-kapr -- -C target-feature=+crt-static -C strip=symbols
KAPR_E2E_IMAGE=$(release/image e2e "$folder" "$arch=target/debug/kubectl-kapr")
export KAPR_E2E_IMAGE
cargo build -q

# up PART VERSION [OPTION…]: a node, made known to the tests.
up() {
  local dir=$folder/$1 minor=${2%%-*}
  minor=${minor%.*}
  # One after the other: two kubelets that start in the same moment take each other's socket away.
  flock --close "$folder/up" "$kube/cluster" up --dir "$dir" --node --version "$2" "${@:3}" >/dev/null || return 1
  # containerd asks every container for its counters each second, which takes a fifth of a CPU for 40 pods. Nobody reads them:
  # the kubelet has its own.
  sed -i 's/^restrict_oom_score_adj = .*/&\nstats_collect_period = "1h"/' "$dir/containerd.toml"
  "$kube/cluster" stop containerd --dir "$dir"
  "$kube/cluster" start containerd --dir "$dir" || return 1
  export "KAPR_E2E_${minor/./}=$dir" KAPR_TEST_KUBECONFIG="$dir/kubeconfig"
}

# prometheus PART: makes the Prometheus of this cluster known.
prometheus() {
  local dir=$folder/$1
  # Every second, given up after a second, is too much for a node that runs dozens of pods on two CPUs.
  sed -i 's/scrape_interval: 1s, scrape_timeout: 1s/scrape_interval: 2s, scrape_timeout: 2s/' "$dir/prometheus.yml"
  "$kube/cluster" stop prometheus --dir "$dir"
  "$kube/cluster" start prometheus --dir "$dir" || return 1
  KAPR_TEST_PROMETHEUS=$(cat "$dir/prometheus-url")
  export KAPR_TEST_PROMETHEUS
}

# tests THREADS FILTER: runs the ignored tests that match; no match is a failure. A test may be retried (.config/nextest.toml),
# because the node can be starved for a moment. Retried tests are appended to the file that KAPR_E2E_RETRIED names.
tests() {
  cargo nextest run --test it --run-ignored only --no-fail-fast --no-tests "$no_tests" --test-threads "$1" -E "$2" "${more[@]}"
}

# Each test has its Kubernetes version in its name. These groups only say what else a test needs.
exclusive='test(/^e2e::(kills|outage|capacity|evict::controllers)::/)'
metrics='(test(/^e2e::analysis::/) or test(/^contract::prometheus/))'
every_version='test(/^cluster_edge::/)'

# A filter of the caller need not match in every group, but must match somewhere.
no_tests=fail
if [ ${#more[@]} -gt 0 ]; then no_tests=pass; fi

part() {
  local name=$1 failed=0
  case $name in
    1.38)
      up "$name" 1.38.0-rc.0 || return 1
      tests 4 "not test(/V1_3[47]/) - $exclusive - $metrics" || failed=1
      ;;
    1.37)
      up "$name" 1.37.2 --argocd --eviction-controllers || return 1
      "$kube/cluster" stop eviction-controllers --dir "$folder/$name"
      tests 4 "(test(/V1_37/) or $every_version) - $exclusive" || failed=1
      tests 1 "test(/V1_37/) and $exclusive" || failed=1
      ;;
    1.34)
      up "$name" 1.34.4 --flux || return 1
      tests 4 "(test(/V1_34/) or $every_version) - $exclusive" || failed=1
      tests 1 "test(/V1_34/) and $exclusive" || failed=1
      ;;
    alone)
      up "$name" 1.38.0-rc.0 --prometheus || return 1
      prometheus "$name" || return 1
      tests 1 "$exclusive - test(/V1_3[47]/)" || failed=1
      tests 4 "$metrics - test(/V1_3[47]/)" || failed=1
      ;;
  esac
  "$kube/cluster" down --dir "$folder/$name"
  return $failed
}

# track PART…: one after the other. What a part says is printed in one piece when it has ended.
track() {
  local name result failed=0
  for name in "$@"; do
    result=passed
    (part "$name") </dev/null >"$folder/$name.log" 2>&1 || { result=FAILED; failed=1; }
    printf -- '--- %s: %s after %s s\n%s\n' "$name" "$result" "$SECONDS" "$(cat "$folder/$name.log")"
  done
  return $failed
}

beside=() # runs beside the rest
rest=()
for name in "${parts[@]}"; do
  if [ "$name" = alone ]; then beside+=("$name"); else rest+=("$name"); fi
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
awk '$1 == "TRY" && $2 == 2 {print $NF}' "$folder"/*.log | sort -u >>"${KAPR_E2E_RETRIED:-/dev/null}"
grep -qE 'Starting [1-9]' "$folder"/*.log || { echo "tests/e2e.sh: no test ran" >&2; failed=1; }
exit $failed
