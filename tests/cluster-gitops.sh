# Sourced by tests/cluster for `deliver`: Argo CD and Flux, as processes beside the cluster. Each starts with its first
# delivery, and needs its CustomResourceDefinitions, which tests/e2e-context.sh creates.

# The `argocd` binary contains all of its servers.
start_argocd() {
  local name
  kubectl create namespace argocd
  kubectl -n argocd create configmap argocd-cm
  kubectl -n argocd create secret generic argocd-secret --from-literal "server.secretkey=$(openssl rand -hex 16)"
  kubectl -n argocd label configmap/argocd-cm secret/argocd-secret app.kubernetes.io/part-of=argocd
  kubectl -n argocd create -f - <<'PROJECT'
apiVersion: argoproj.io/v1alpha1
kind: AppProject
metadata: {name: default}
spec: {sourceRepos: ["*"], destinations: [{server: "*", namespace: "*"}]}
PROJECT
  mkdir argocd
  for name in repo-server application-controller; do ln -s "$(command -v argocd)" "argocd/argocd-$name"; done
  export PATH=$dir/argocd:$PATH TMPDIR=$dir/argocd ARGOCD_FAKE_IN_CLUSTER=true ARGOCD_GPG_ENABLED=false \
    ARGOCD_ASK_PASS_SOCK=/run/argocd.sock
  start redis-server --bind 127.0.0.1 --save ""
  start argocd-repo-server --redis 127.0.0.1:6379 --disable-tls
  await curl -fs --noproxy '*' http://127.0.0.1:8084/healthz
  start argocd-application-controller --redis 127.0.0.1:6379 --repo-server 127.0.0.1:8081 --repo-server-plaintext \
    --namespace argocd --app-resync 10
}

deliver_to_argocd() { # REPOSITORY
  [ -d argocd ] || start_argocd
  kubectl -n argocd apply -f - <<APPLICATION
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: ${1##*/}, annotations: {argocd.argoproj.io/refresh: normal}}
spec:
  project: default
  destination: {name: in-cluster}
  source: {repoURL: "file://$1", path: .}
  syncPolicy: {automated: {selfHeal: true}}
APPLICATION
}

# A file server stands in for the source controller, which cannot read a local repository.
start_flux() {
  kubectl create namespace flux-system
  mkdir flux
  start busybox httpd -f -p 127.0.0.1:8090 -h flux
  start kustomize-controller --metrics-addr 0
}

deliver_to_flux() { # REPOSITORY
  local commit
  [ -d flux ] || start_flux
  commit=$(git -C "$1" rev-parse HEAD)
  git -C "$1" archive -o "$dir/flux/$commit.tgz" "$commit"
  kubectl -n flux-system apply -f - <<SOURCE
apiVersion: source.toolkit.fluxcd.io/v1
kind: GitRepository
metadata: {name: ${1##*/}}
spec: {url: "file://$1"}
status:
  artifact:
    revision: sha1:$commit
    url: http://127.0.0.1:8090/$commit.tgz
    digest: sha256:$(sha256sum <"flux/$commit.tgz" | cut -d' ' -f1)
---
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata: {name: ${1##*/}}
spec: {sourceRef: {kind: GitRepository, name: ${1##*/}}, interval: 5s, timeout: 1m, wait: true, prune: true}
SOURCE
}
