#!/usr/bin/env bash
# Deploys the layouts of tests/fixtures/controllers with the real Argo CD and Flux, and compares the Deployments that they
# create with the recorded ones. src/repository/tests/controllers.rs compares kapr's renders with the same record.
#
#   tests/controllers.sh            fails if the controllers deploy anything else than the record has
#   tests/controllers.sh --record   writes the record
#
# Needs git, jq, kustomize, and tests/external-cluster.
set -euo pipefail
fixtures=$(cd "$(dirname "${BASH_SOURCE[0]}")/fixtures/controllers" && pwd)
cluster=$(realpath "$fixtures/../../external-cluster")
command -v kustomize >/dev/null || { echo "error: Argo CD needs kustomize on the PATH" >&2; exit 1; }

scratch=$(mktemp -d)
trap '"$cluster" down --dir "$scratch/cluster"; rm -rf "$scratch"' EXIT
repository=$scratch/layouts

git init -q -b main "$repository"
cd "$repository"
awk '/^-- .* --$/ { file = $2; system("mkdir -p $(dirname " file ")"); next } file { print > file }' "$fixtures/layouts.txt"
git add .
git -c user.name=test -c user.email=test@example.com commit -qm "Add the layouts"

PATH=$("$cluster" unpack gitops):$PATH
"$cluster" up --dir "$scratch/cluster" --argocd --flux
eval "$("$cluster" env --dir "$scratch/cluster")"

# `deliver` would otherwise create two owners for the whole repository.
kubectl apply -f - >/dev/null <<OWNERS
{apiVersion: argoproj.io/v1alpha1, kind: Application, metadata: {name: layouts, namespace: argocd},
 spec: {project: default, destination: {name: in-cluster}, source: {repoURL: "file://$repository", path: base}}}
---
{apiVersion: source.toolkit.fluxcd.io/v1, kind: ExternalArtifact, metadata: {name: layouts, namespace: flux-system}, spec: {}}
---
{apiVersion: kustomize.toolkit.fluxcd.io/v1, kind: Kustomization, metadata: {name: layouts, namespace: flux-system},
 spec: {suspend: true, interval: 1h, prune: false, sourceRef: {kind: ExternalArtifact, name: layouts}}}
OWNERS
"$cluster" deliver "$repository" --dir "$scratch/cluster"

flux=() argo=()
for owner in owners/*.yaml; do
  name=$(basename "$owner" .yaml)
  if [[ $name == flux-* ]]; then flux+=("$name"); else argo+=("$name"); fi
  printf -- '---\n{apiVersion: v1, kind: Namespace, metadata: {name: %s}}\n---\n' "$name"
  sed "s|REPOSITORY|file://$repository|" "$owner"
done >"$scratch/owners.yaml"
kubectl apply -f "$scratch/owners.yaml" >/dev/null

if ! kubectl wait -n flux-system --timeout=2m --for=condition=Ready kustomizations "${flux[@]}" >/dev/null ||
  ! kubectl wait -n argocd --timeout=2m --for=jsonpath='{.status.operationState.phase}'=Succeeded applications "${argo[@]}" >/dev/null; then
  kubectl get kustomizations,applications -A -o jsonpath='{range .items[*]}{.metadata.name}: {.status.conditions[*].message}{"\n"}{end}'
  exit 1
fi

kubectl get deployments -A -o json | jq -c -S '.items[] | {
  namespace: .metadata.namespace,
  name: .metadata.name,
  annotations: .spec.template.metadata.annotations,
  requests: .spec.template.spec.containers[0].resources.requests
}' >"$scratch/deployed.json"

if [ "${1:-}" = --record ]; then
  cp "$scratch/deployed.json" "$fixtures/deployed.json"
else
  diff -u "$fixtures/deployed.json" "$scratch/deployed.json"
fi
