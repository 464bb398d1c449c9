#!/bin/sh
# Fills the current directory, which has the sandbox's kubeconfig.yaml, with what a team would already have.
set -eu
# The user's hooks, templates and signing keys are for other repositories.
export GIT_CONFIG_GLOBAL=/dev/null GIT_CONFIG_NOSYSTEM=1
for variable in $(git rev-parse --local-env-vars); do unset "$variable"; done

git init -q -b main --bare origin.git
git -C origin.git config core.hooksPath hooks
mkdir -p bin origin.git/hooks

cat > origin.git/hooks/post-receive <<'END'
#!/bin/sh
# Stands in for Argo CD: deploys main after each push.
git show main:apps.yaml | kubectl apply --kubeconfig ../kubeconfig.yaml --validate=false -f - > sync.log 2>&1 && exit
cat sync.log >&2
exit 1
END
cat > bin/gh <<'END'
#!/bin/sh
# Stands in for GitHub: merges a branch into main.
if [ "$1 $2" != "pr merge" ]; then
  echo "the gh of kapr's tutorial only has 'pr merge'; open a new terminal for the real one" >&2
  exit 1
fi
case ${3:--} in -*) branch=HEAD ;; *) branch=$3 ;; esac
git -C "$(dirname "$0")/../manifests" push -q origin "$branch:main"
END
chmod +x origin.git/hooks/post-receive bin/gh

git init -q -b main manifests
cd manifests
git config user.name "kapr tutorial"
git config user.email tutorial@example.com
git config commit.gpgSign false
git config core.hooksPath .git/hooks
git remote add origin https://github.example/acme/origin.git
git config url.../origin.git.insteadOf https://github.example/acme/origin.git

cat > application.yaml <<EOF
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: apps, namespace: argocd}
spec: {source: {repoURL: ../origin.git, path: ., targetRevision: main}}
EOF
while read -r namespace name cpu memory limit; do
  cat <<EOF
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: $name
  namespace: $namespace
  annotations: {argocd.argoproj.io/tracking-id: "apps:apps/Deployment:$namespace/$name"}
spec:
  selector: {matchLabels: {app: $name}}
  template:
    metadata: {labels: {app: $name}}
    spec:
      containers:
      - name: app
        image: example.com/$name:1
        resources:
          requests: {cpu: $cpu, memory: $memory}
          limits: {memory: $limit}
EOF
done > apps.yaml <<EOF
shop api 1000m 1Gi 2Gi
shop web 100m 128Mi 192Mi
shop worker 100m 240Mi 256Mi
billing invoices 150m 192Mi 256Mi
EOF
git add -f .
git commit -qm "Add the apps"
git push -qu origin main

# A push succeeds even if its hook fails.
cd ../origin.git
GIT_DIR=. hooks/post-receive
