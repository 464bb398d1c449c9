#!/usr/bin/env bash
# Runs examples/ci for two weeks against a real Gitea with a protected branch, and for a third against a stand-in for GitLab.
#
#   tests/forge.sh [COMMAND…]    COMMAND runs at the end, while Gitea still serves http://127.0.0.1:3000/ana/shop
#
# It needs root, gitea, promtool, jq, python3 and the programs of tests/cluster. KAPR names the binary, by default the debug build.
# Every server runs in the cluster's network namespace, which has no route out, and ends with the cluster.
set -euo pipefail
root=$(realpath "$(dirname "${BASH_SOURCE[0]}")/..")

if [ "${1:-}" != --inside ]; then
  kapr=$(realpath -e "${KAPR:-$root/target/debug/kubectl-kapr}")
  dir=$(mktemp -d)
  trap '[ ! -d "$dir/cluster" ] || "$root/tests/cluster" down "$dir/cluster"; rm -rf "$dir"' EXIT
  mkdir "$dir/bin"
  ln -s "$kapr" "$dir/bin/kubectl-kapr"
  "$root/tests/cluster" up "$dir/cluster"
  "$root/tests/cluster" run "$dir/cluster" env -i HOME="$dir" PATH="$dir/bin:$PATH" KUBECONFIG="$dir/cluster/kubeconfig" \
    timeout --foreground 20m "$root/tests/forge.sh" --inside "$@"
  exit
fi
shift
cd "$HOME"

branch=right-size/shop
pace=(--steps '50%,100%' --pause 2s --min-ready 6s --resize-timeout 30s --max-failed 1)
export NAMESPACE=shop HOLD_TIMEOUT=1m PLAN_FLAGS="${pace[*]} --cpu-price 25 --memory-price 3"
export FORGE_FILE=$root/examples/ci/gitea.sh GITEA_URL=http://127.0.0.1:3000 GITEA_REPOSITORY=ana/shop GITEA_TOKEN
export KAPR_PROMETHEUS_URL=http://127.0.0.1:9091
remote=$GITEA_URL/$GITEA_REPOSITORY.git

# ---- Checks

step() { echo "forge: $* ($SECONDS s)"; }
fail() {
  tail -n 100 job.log text >&2 || true
  echo "forge: FAILED: $*" >&2
  exit 1
}
await() {
  local deadline=$((SECONDS + 120))
  until "$@" >/dev/null 2>&1; do
    [ $SECONDS -lt $deadline ] || fail "timed out: $*"
    sleep 0.5
  done
}
prints() { [ "$("${@:2}")" = "$1" ]; } # EXPECTED COMMAND…
expect() { prints "$@" || fail "${*:2}: expected $1, got $("${@:2}")"; }
shows() { for pattern; do grep -qiE "$pattern" text || fail "the text lacks $pattern"; done; }
lacks() { if grep -qiE "$1" text; then fail "the text has $1"; fi; }

pods() { kubectl get pods -n shop -o jsonpath='{range .items[*]}{.metadata.uid}/{.status.containerStatuses[0].restartCount} {end}'; }
# Each prints the CPU requests of api, web and worker.
on_pods() {
  kubectl get pods -n shop -o json |
    jq -r '[.items[] | [.metadata.labels.app, .status.containerStatuses[0].resources.requests.cpu]] | unique | map(.[1]) | join(" ")'
}
in_git() { git -C ana fetch -q && git -C ana grep -ohP 'cpu: \K\w+' "origin/$1" -- app | xargs; } # BRANCH
runs() { kubectl kapr status -n shop -o json | jq -c '[.items[].run.run]'; }
has_canary() { [[ $(on_pods) = *"$1"* ]]; }

# ---- Gitea

gitea() { setpriv --reuid nobody --regid nogroup --clear-groups env -C /run/gitea HOME=/run/gitea USER=nobody PATH=/usr/bin:/bin ./gitea "$@"; }
new_user() { # NAME: prints a token
  gitea admin user create --username "$1" --email "$1@example.com" --random-password --must-change-password=false >/dev/null
  gitea admin user generate-access-token --username "$1" --scopes write:repository,write:issue,write:user --raw
}
as_ana() { curl -fsS -m 60 -H @<(echo "Authorization: token $ana") -X "$1" ${3:+--json "$3"} "$GITEA_URL/api/v1/$2"; } # METHOD PATH [JSON]
repository() { as_ana "$1" "repos/ana/shop/$2" "$3" >/dev/null; }
pull() { as_ana GET "repos/ana/shop/pulls/$1" | jq -r ".$2"; } # NUMBER FIELD
approve() {
  git -C ana fetch -q
  await prints "$(git -C ana rev-parse "origin/$branch")" pull "$1" head.sha
  repository POST "pulls/$1/reviews" '{"event": "APPROVED"}'
}
ana_pushes() { # BRANCH SUBJECT
  git -C ana add .
  git -C ana commit -qm "$2"
  GITEA_TOKEN=$ana git -C ana push origin "HEAD:refs/heads/$1" 2>push.log || fail "$(cat push.log)"
}
ana_checks_out() { git -C ana fetch -q && git -C ana switch -q --detach "origin/$1"; }

# Gitea does not run as root. /run is the cluster's own.
start_gitea() {
  mkdir -p /run/gitea/custom/conf
  cp "$(type -P gitea)" /run/gitea
  cat >/run/gitea/custom/conf/app.ini <<INI
[server]
HTTP_ADDR = 127.0.0.1
ROOT_URL = $GITEA_URL
OFFLINE_MODE = true
DISABLE_SSH = true
[database]
DB_TYPE = sqlite3
[security]
INSTALL_LOCK = true
[cron.update_checker]
ENABLED = false
INI
  chown -R nobody /run/gitea
  gitea web >gitea.log 2>&1 &
  await curl -fs -m 5 "$GITEA_URL/api/healthz"
  ana=$(new_user ana)
  GITEA_TOKEN=$(new_user right-size)
  as_ana POST user/repos '{"name": "shop", "default_branch": "main"}' >/dev/null
  repository PUT collaborators/right-size '{"permission": "write"}'
  git config --global user.name Ana
  git config --global user.email ana@example.com
  # shellcheck disable=SC2016 # git's shell expands it.
  git config --global credential.helper '!f() { echo username=token; echo "password=$GITEA_TOKEN"; }; f'
}

report_check() { repository POST "statuses/$1" "{\"context\": \"ci / lint (push)\", \"state\": \"$2\"}"; } # COMMIT STATE
tip() { git ls-remote "$remote" "refs/heads/$branch" | cut -f1; }
has_moved() { ! prints "$1" tip; } # COMMIT
# The required check takes 40 seconds for the commit that follows this one.
check_next() { # COMMIT
  await has_moved "$1"
  report_check "$(tip)" pending
  sleep 40
  report_check "$(tip)" success
}

# Gitea keeps an approval if the diff stays the same, but other forges do not.
dismiss_next() { # NUMBER COMMIT
  local review
  await has_moved "$2"
  review=$(as_ana GET "repos/ana/shop/pulls/$1/reviews" | jq 'last.id')
  repository POST "pulls/$1/reviews/$review/dismissals" '{"message": "The branch has changed."}'
  report_check "$(tip)" success
}

# The pull request NUMBER of another team, up to its approval.
open_unrelated() { # NUMBER
  ana_checks_out main
  echo "$1" >ana/README
  ana_pushes "docs-$1" "Update the README"
  report_check "$(git -C ana rev-parse HEAD)" success
  ana=$GITEA_TOKEN await repository POST pulls "{\"title\": \"Update the README\", \"head\": \"docs-$1\", \"base\": \"main\"}"
  repository POST "pulls/$1/reviews" '{"event": "APPROVED"}'
}

# ---- The cluster and the jobs

manifest() { # NAME CPU SCRIPT
  cat >"ana/app/$1.yaml" <<YAML
apiVersion: apps/v1
kind: Deployment
metadata: {name: $1, namespace: shop}
spec:
  replicas: 2
  selector: {matchLabels: {app: $1}}
  template:
    metadata: {labels: {app: $1}}
    spec:
      containers:
      - name: app
        image: kapr.test/busybox:1
        command: [sh, -c, '$3']
        readinessProbe: {exec: {command: [test, '!', -e, /tmp/slow]}, periodSeconds: 2, timeoutSeconds: 10, failureThreshold: 1}
        resources:
          requests:
            cpu: $2
            memory: 352Mi
YAML
}

# Serves a week of this usage.
usage() { # NAME=CORES…
  local one pod
  if [ -n "${prometheus:-}" ]; then kill "$prometheus" && wait "$prometheus"; fi
  for one; do
    for pod in $(kubectl get pods -n shop -l "app=${one%=*}" -o name); do
      awk -v labels="{namespace=\"shop\",container=\"app\",pod=\"${pod#*/}\"}" -v start=$((EPOCHSECONDS - 604800)) -v cores="${one#*=}" '
        BEGIN { for (t = 0; t <= 604800; t += 120) {
          printf "container_cpu_usage_seconds_total%s %.3f %d\n", labels, cores * (t + 9999), start + t
          printf "container_memory_working_set_bytes%s %d %d\n", labels, 300 * 1048576, start + t } }'
    done
  done >samples
  echo '# EOF' >>samples
  rm -rf data
  promtool tsdb create-blocks-from --max-block-duration=1500h openmetrics samples data >/dev/null
  prometheus --config.file /dev/null --web.listen-address "${KAPR_PROMETHEUS_URL#*//}" >prometheus.log 2>&1 &
  prometheus=$!
  await curl -fs -m 5 "$KAPR_PROMETHEUS_URL/-/ready"
}

# Deploys main if it has moved, as a GitOps tool would.
deploy() {
  ! prints "${deployed:-}" git ls-remote "$remote" main || return 0
  deployed=$(git ls-remote "$remote" main)
  ana_checks_out main
  kubectl apply -f ana/app >/dev/null
}

# Starts the script in a new clone, with the roles that the guide names.
start() { # propose|apply|undo [FLAGS]
  rm -rf job
  git clone -q "$remote" job
  [ "$1" != apply ] || git -C job switch -q --detach "origin/$branch"
  kubectl config view --raw -o json | jq --arg user "${1/undo/apply}" '.users[0].user.as = $user' >job.kubeconfig
  env -C job KUBECONFIG="$HOME/job.kubeconfig" GIT_{AUTHOR,COMMITTER}_{NAME=right-size,EMAIL=right-size@example.com} \
    timeout -k 30 5m "$root/examples/ci/right-size.sh" "$@" >job.log 2>&1 &
  job=$!
}
finish() { # EXIT-CODE
  local code=0
  while kill -0 "$job" 2>/dev/null; do deploy && sleep 1; done
  wait "$job" || code=$?
  [ "$code" = "$1" ] || fail "the job ended with $code instead of $1"
  if grep -qF "${GITLAB_TOKEN:-$GITEA_TOKEN}" job.log; then fail "the log has the token"; fi
  expect "$first_pods" pods
}
run() { start "${@:2}"; finish "$1"; } # EXIT-CODE VERB [FLAGS]

# ---- The test

step "setup"
start_gitea
git clone -q "$remote" ana 2>/dev/null
mkdir ana/app
# api is ready only with the CPU weight that it started with, under either version of cgroups.
# shellcheck disable=SC2016 # The container's shell expands it.
manifest api 300m 'cd /sys/fs/cgroup; f=cpu.weight; [ -e $f ] || f=cpu/cpu.shares; cat $f >/tmp/first;
          while sleep 1; do cmp -s $f /tmp/first && rm -f /tmp/slow || touch /tmp/slow; done'
manifest web 400m 'sleep 1d'
manifest worker 20m 'sleep 1d'
ana_pushes main "Add the shop"
repository POST branch_protections '{"rule_name": "main", "required_approvals": 1, "enable_status_check": true, "status_check_contexts": ["ci / * (push)"]}'
as_ana PATCH repos/ana/shop '{"has_pull_requests": true, "allow_squash_merge": true, "default_merge_style": "squash", "allow_merge_commits": false,
  "allow_rebase": false, "allow_rebase_explicit": false, "allow_fast_forward_only_merge": false}' >/dev/null
{
  kubectl create namespace shop
  kubectl apply -f "$root/docs/rbac.yaml"
  kubectl create rolebinding view -n shop --clusterrole view --user propose
  kubectl create clusterrolebinding kapr-cluster --clusterrole kapr-cluster --user apply
  for role in kapr-{rollout,adopt,verify-startup}; do kubectl create rolebinding "$role" -n shop --clusterrole "$role" --user apply; done
  deploy
  kubectl rollout status deployment -n shop --timeout 3m
} >/dev/null
first_pods=$(pods)

step "week 1: no canary starts without an approval"
usage api=0.086 web=0.13 worker=0.086
run 0 propose
expect "100m 150m 100m" in_git $branch
pull 1 body >text
shows 'Merge button' 'web.*400m.*150m.*130m' 'api.*300m.*100m' 'worker.*20m.*100m'
lacks 'refused'
run 7 apply "${pace[@]}"
expect "300m 400m 20m" on_pods

step "week 1: a reviewer's edit stays, and reaches the text"
ana_checks_out $branch
sed -i s/150m/250m/ ana/app/web.yaml
ana_pushes $branch "Keep room for the sale"
run 0 propose
pull 1 body >text
shows 'web.*400m.*250m'

step "week 1: no canary starts with a missing or failed check, or a method that is not allowed"
approve 1
refuses() { run 7 apply "${pace[@]}"; grep -q "$1" job.log || fail "the log lacks $1"; }
CHECK_TIMEOUT=0s refuses CHECK_TIMEOUT
report_check "$(tip)" failure
refuses CHECK_FAILED
report_check "$(tip)" success
MERGE_METHOD=merge refuses MERGE_METHOD
expect "300m 400m 20m" on_pods

step "week 1: api fails its canary, which restarts the check, and another pull request is merged meanwhile"
open_unrelated 2
check_next "$(tip)" &
start apply "${pace[@]}"
await has_canary 250m
await repository POST pulls/2/merge '{"Do": "squash"}'
expect false pull 1 merged
finish 8
grep -q "waiting up to 30m" job.log || fail "the job did not wait for the check"
expect true pull 1 merged
expect "300m 250m 100m" in_git main
expect "300m 250m 100m" on_pods
pull 1 body >text
shows 'web.*400m.*250m' 'web.*validated' 'worker.*validated' 'api.*(rolled back|denied)'
lacks '400m.*150m|Not merged:'

step "the reviewer's value is held until it is allowed"
held() { kubectl kapr denied deployment/web -n shop -o json | jq -r ".held | $1"; } # FILTER
expect 1 held length
held '.[0].message' >text
shows 'reviewer.*proposed 150m'
kubectl kapr allow deployment/web "$(held '.[0].revision')" -n shop >/dev/null
expect 0 held length

step "week 2: main moves during the canary, and the update of the branch dismisses the approval"
repository PATCH branch_protections/main '{"block_on_outdated_branch": true, "dismiss_stale_approvals": true}'
usage api=0.086 web=0.13 worker=0.173
run 0 propose
expect "300m 150m 200m" in_git $branch
open_unrelated 4
approve 3
report_check "$(tip)" success
dismiss_next 3 "$(tip)" &
start apply "${pace[@]}"
await has_canary 150m
await repository POST pulls/4/merge '{"Do": "squash"}'
finish 7
expect "300m 150m 200m" on_pods
pull 3 body >text
shows 'not merged yet' 'web.*validated' 'worker.*validated'
lacks 'refused'

step "week 2: the next approval merges without a second canary"
canaries=$(runs)
approve 3
run 0 apply "${pace[@]}"
expect "300m 150m 200m" in_git main
expect "300m 150m 200m" on_pods
pull 3 body >text
shows 'web.*250m.*150m' 'worker.*100m.*200m' 'web.*validated' 'worker.*validated'
lacks 'not merged'
expect "$canaries" runs
run 0 apply "${pace[@]}"

step "a proposal that is no longer needed is closed"
propose_and_close() {
  usage web=0.26
  run 0 propose
  usage web=0.13
  run 0 propose
}
propose_and_close
expect closed pull 5 state

step "values that a reviewer has closed return only after four weeks"
latest() { as_ana GET 'repos/ana/shop/pulls?state=all' | jq 'map(.number) | max'; }
usage web=0.26
run 0 propose
repository PATCH pulls/6 '{"state": "closed"}'
repository DELETE "branches/$branch" ''
run 0 undo
run 0 propose
expect 6 latest
run 0 propose --request-margin 100
repository PATCH pulls/7 '{"state": "closed"}'
run 0 propose
expect 7 latest
closed=$(git -C job for-each-ref --format='%(refname)' refs/kapr/closed/shop/6)
git -C job push -q origin ":$closed" "$closed:${closed%/*}/$((EPOCHSECONDS - 28 * 86400))"
run 0 propose
expect 8 latest

step "week 3: GitLab"
git clone -q --bare --single-branch "$remote" gitlab.git
remote=$HOME/gitlab.git
git -C ana remote set-url origin "$remote"
export FORGE_FILE=$root/examples/ci/gitlab.sh CI_API_V4_URL=http://127.0.0.1:3001/api/v4 CI_PROJECT_ID=1 GITLAB_TOKEN=token-$RANDOM
gitlab() { # METHOD PATH FILTER
  curl -fsS -m 60 -H @<(echo "PRIVATE-TOKEN: $GITLAB_TOKEN") -X "$1" "$CI_API_V4_URL/projects/1/merge_requests$2" | jq -r "$3"
}
"$root/tests/fixtures/ci/gitlab" 3001 "$remote" >gitlab.log 2>&1 &
await gitlab GET "" .
propose_and_close
expect closed gitlab GET /1 .state
usage web=0.26
run 0 propose
run 7 apply "${pace[@]}"
gitlab POST /2/approve empty
run 0 apply "${pace[@]}"
expect "merged true Right-size shop" gitlab GET /2 '"\(.state) \(.squash) \(.title)"'
expect "300m 300m 200m" on_pods
gitlab GET /2 .description >text
shows 'RIGHT_SIZE=apply' 'web.*150m.*300m' 'web.*validated'

step "a workload that kapr refuses is named in the text, and is taken out before the merge"
kubectl rollout pause deployment/worker -n shop >/dev/null
kubectl set resources deployment/worker -n shop --requests cpu=210m >/dev/null
usage web=0.347 worker=0.26
run 0 propose
expect "300m 400m 300m" in_git $branch
gitlab GET /3 .description >text
shows 'worker.*stale'
gitlab POST /3/approve empty
run 8 apply --steps 100% --pause 2s --min-ready 6s --keep-going
expect "300m 400m 200m" in_git main
expect "300m 400m 200m" on_pods

step "passed"
"$@"
