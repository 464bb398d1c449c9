#!/usr/bin/env bash
# Runs the contract suite and the end-to-end tests that any disposable cluster can run, and counts the others.
#
#   KAPR_TEST_CONTEXT=kind-kapr tests/e2e-context.sh [NEXTEST ARGUMENTS…]
#
# KAPR_TEST_CONTEXT names a kubeconfig context with cluster-admin permissions; the current context is never used. The
# tests create and delete namespaces and admission policies. Every node needs busybox under the names kapr.test/busybox:1
# and kapr.test/busybox:2; CONTRIBUTING.md has the commands for kind, and tests/cluster starts a cluster without Docker.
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
export KUBECONFIG=$dir/kubeconfig KAPR_TEST_KUBECONFIG=$dir/kubeconfig KAPR_E2E_134=$dir KAPR_E2E_138=$dir

# Without this check, a missing image makes every test wait for its timeout.
for tag in 1 2; do
  image=kapr.test/busybox:$tag pod=kapr-image-check-$$-$tag
  kubectl -n default run "$pod" --image="$image" --image-pull-policy=Never --restart=Never --command -- true >/dev/null
  started=true
  kubectl -n default wait "pod/$pod" --for=jsonpath='{.status.phase}'=Succeeded --timeout=60s >/dev/null || started=false
  kubectl -n default delete "pod/$pod" --wait=false >/dev/null
  $started || die "a pod with the image $image did not start: load busybox onto the nodes under that name"
done

# The cases for 1.34 apply to every later version, and those for 1.38 to every version unless they are listed here.
all='(test(/^contract::.*::real::V1_34$/) or test(/^auth_and_rbac::/) or (test(/^e2e::/) - test(/V1_34/)))'
needs_newer='test(/V1_37/) or test(/^e2e::(persist|respond|pod_level)::/) or test(/lifecycle_discovery/)'
# Prometheus, Argo CD or Flux, or control of the components.
needs_more='test(/^e2e::(analysis|outage|usage|usage_rules|manifests|kills)::/)'
# An empty node with two CPUs.
needs_the_node='test(/^e2e::(capacity::|preflight::predicted_victims)/) or test(/::(node_capacity|deferred_until_capacity_is_free)::/)'
excluded="$needs_newer or $needs_more or $needs_the_node"
if kubectl get --raw /version | grep -q '"minor": "33'; then
  # The contract suite pins what the API server and the kubelet of 1.34 answer.
  excluded="$excluded or not test(/^e2e::(adopt::a_template_is_adopted|evict::budget|rollout::(kinds|steps))/)"
fi
count() { cargo nextest list --test it --run-ignored only --message-format oneline -E "$1" 2>/dev/null | wc -l; }
status=0
cargo nextest run --test it --run-ignored only --no-fail-fast --retries 0 --test-threads 6 -E "$all - ($excluded)" "$@" || status=$?
echo "not run here: $(count "$all and ($excluded)") cluster tests that need another version, more components or the whole node" |
  tee -a "${KAPR_E2E_NOTES:-/dev/null}"
exit $status
