#!/usr/bin/env bash
# Runs the contract suite and the end-to-end tests that a disposable cluster can run, and counts the others.
#
#   KAPR_TEST_CONTEXT=kind-kapr tests/e2e-context.sh [--quick] [NEXTEST ARGUMENTS…]
#
# --quick runs only the contract suite and the main tests of each feature.
#
# KAPR_TEST_CONTEXT names a kubeconfig context with cluster-admin permissions; the current context is never used. The
# tests create and delete namespaces and admission policies, and leave CustomResourceDefinitions. Every node needs busybox
# under the names kapr.test/busybox:1 and kapr.test/busybox:2; .github/workflows/ci.yml has the commands for kind, and tests/cluster
# starts a cluster without Docker.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
die() { echo "tests/e2e-context.sh: $*" >&2; exit 2; }

[ -n "${KAPR_TEST_CONTEXT:-}" ] || die "set KAPR_TEST_CONTEXT to the kubeconfig context of a disposable cluster"
command -v kubectl >/dev/null || die "kubectl is required"
cargo nextest --version >/dev/null 2>&1 || die "cargo-nextest is required: cargo install --locked cargo-nextest"

# From here on, only that context is visible.
dir=$(mktemp -d "${TMPDIR:-/tmp}/kapr-e2e-context.XXXXXX")
trap 'rm -rf "$dir"' EXIT
kubectl config view --context "$KAPR_TEST_CONTEXT" --minify --flatten >"$dir/kubeconfig" ||
  die "cannot use context $KAPR_TEST_CONTEXT; kubectl config get-contexts lists the names"
# tests/cluster names its own directory.
state=${KAPR_TEST_CLUSTER:-$dir}
export KUBECONFIG=$dir/kubeconfig KAPR_TEST_KUBECONFIG=$dir/kubeconfig KAPR_E2E_134=$state KAPR_E2E_137=$state KAPR_E2E_138=$state

# Without this check, a missing image makes every test wait for its timeout.
for tag in 1 2; do
  image=kapr.test/busybox:$tag pod=kapr-image-check-$$-$tag
  kubectl -n default run "$pod" --image="$image" --image-pull-policy=Never --restart=Never --command -- true >/dev/null
  started=true
  kubectl -n default wait "pod/$pod" --for=jsonpath='{.status.phase}'=Succeeded --timeout=60s >/dev/null || started=false
  kubectl -n default delete "pod/$pod" --wait=false >/dev/null
  $started || die "a pod with the image $image did not start: load busybox onto the nodes under that name"
done

quick=false
if [ "${1:-}" = --quick ]; then quick=true; shift; fi
more=("$@")
source tests/e2e-common.sh
minor=$(kubectl get --raw /version | sed -nE 's/.*"minor": *"([0-9]+).*/\1/p')

list() { cargo nextest list --test it --run-ignored only --message-format oneline --cargo-quiet -E "$1" | awk '{print $NF}'; }
# Each test once, although it has a case for each of its versions. A contract case also runs on later versions.
first_cases=$(list 'test(/^contract::/)' | sort | awk -F :: '!seen[$2]++ {printf " or test(=%s)", $0}')
selected="((test(/^(e2e|auth_and_rbac)::/) - test(/version_[2-9]_/))$first_cases)"

notes=()
leave_out() { # REASON FILTER
  local count
  count=$(list "$selected and ($2)" | wc -l)
  [ "$count" = 0 ] || notes+=("not run on 1.$minor: $count cluster tests that $1")
  selected="($selected - ($2))"
}
other_version='((test(/^contract::.*V1_37/) - test(new_pods_get)) or test(/^e2e::(respond|evict::(controllers|crashes|drive_mode))::|predicted_victims/))'
since() { # MINOR TESTS TESTS-OF-THE-REFUSAL-BEFORE-IT
  if [ "$minor" -lt "$1" ]; then other_version+=" or (test(/$2/) - test(/$3/))"; else other_version+=" or test(/$3/)"; fi
}
since 36 ^e2e::pod_level:: refused_on_1_34
since 36 '^e2e::persist::|new_pods_get|a_policy_that_changes|an_injected_sidecar|persist_clear_warns' refused_without_mutating
[ "$minor" -lt 37 ] || other_version+=' or test(/lifecycle_discovery/)'
if [ "$minor" -lt 34 ]; then
  # 1.33 cannot lower a memory limit in place, and lacks observedGeneration, pod-level resources and some resize events.
  other_version+=' or test(/^e2e::startup::|^contract::(memory_limit_below|deferred_until|node_capacity|status_order|pod_level|events)/)'
fi
leave_out "need another version or its feature gates" "$other_version"
need() { type -P "${@:2}" >/dev/null || leave_out "need on the PATH: ${*:2}" "test(/$1/)"; } # TESTS PROGRAM…
need a_helm_upgrade helm
need ^e2e::usage prometheus promtool
need gitops::argo_cd argocd redis-server
need gitops::flux kustomize-controller
need ^e2e::argo:: rollouts-controller
if [ -n "${KAPR_TEST_CLUSTER:-}" ]; then
  KAPR_TEST_PROMETHEUS=$(cat "$state/prometheus-url")
  export KAPR_TEST_PROMETHEUS KAPR_TEST_CLUSTER_SCRIPT=$PWD/tests/cluster
  $quick || build_image "$dir"
else
  leave_out "need the node or the servers of tests/cluster" \
    "$exclusive or $metrics or test(/^e2e::job::|gitops::(argo_cd|flux)|::(node_capacity|deferred_until_capacity_is_free)::/)"
fi
leave_out "--quick leaves out" "not ($scope)"

# define GROUP/VERSION SUBRESOURCES KIND…: without a schema, unless the cluster has the kind.
define() {
  local kind plural scope
  for kind in "${@:3}"; do
    plural=$(sed 's/y$/ie/' <<<"${kind,,}")s scope=Namespaced
    [[ $kind != Cluster* ]] || scope=Cluster
    kubectl get "crd/$plural.${1%/*}" >/dev/null 2>&1 || kubectl create -f - >/dev/null <<DEFINITION
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: $plural.${1%/*}, annotations: {api-approved.kubernetes.io: unapproved}}
spec:
  group: ${1%/*}
  scope: $scope
  names: {kind: $kind, plural: $plural}
  versions:
  - {name: ${1#*/}, served: true, storage: true, subresources: {$2},
     schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
DEFINITION
  done
}

status=0
tests() { # THREADS FILTER
  cargo nextest run --test it --run-ignored only --no-fail-fast --no-tests pass --color never --test-threads "$1" \
    -E "$selected and ($2)" "${more[@]}" 2>&1 | tee -a "$dir/log" || status=1
}
custom='test(/^e2e::(argo::|adopt::gitops::(argo_cd|flux)|manifests::follow)/)'
tests 6 "all() - $exclusive - $metrics - $custom"
tests 4 "$metrics"
tests 1 "$exclusive"
# Last, so that the other tests see a cluster without these kinds and their controllers.
if [ -n "$(list "$selected and $custom")" ]; then
  define autoscaling.k8s.io/v1 'status: {}' VerticalPodAutoscaler
  define argoproj.io/v1alpha1 'status: {}' Rollout
  define argoproj.io/v1alpha1 '' Application AppProject Experiment AnalysisRun {,Cluster}AnalysisTemplate
  define kustomize.toolkit.fluxcd.io/v1 'status: {}' Kustomization
  define source.toolkit.fluxcd.io/v1 '' {Git,OCI}Repository Bucket
  kubectl wait --for=condition=Established crd --all >/dev/null
  tests 2 "$custom"
fi
grep -qE 'Starting [1-9]' "$dir/log" || die "no test ran"
printf '%s\n' "${notes[@]}" | tee -a "${KAPR_E2E_NOTES:-/dev/null}"
exit $status
