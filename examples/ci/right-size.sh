#!/usr/bin/env bash
# The steps of right-size.yml. Run it in the root of a clone, with kubectl-kapr and gh on the PATH.
#
#   right-size.sh propose [FLAGS of recommend]   on the deployed branch: opens or updates one pull request
#   right-size.sh apply [FLAGS of rollout]       on the approved branch: runs the canary, and merges what has passed
#
# Names and messages from the cluster are only ever arguments or file contents, never shell code.
set -euo pipefail

: "${NAMESPACE:?set NAMESPACE}"
branch=right-size/$NAMESPACE
file=.kapr/$NAMESPACE.yaml

# Exit code 8 means that some workloads were skipped, and are listed.
commit() {
  kubectl-kapr commit -f "$file" --strict --yes "$@" || [ $? = 8 ]
}

propose() {
  local base
  base=$(git rev-parse HEAD)
  git switch --force-create "$branch"
  mkdir -p .kapr
  kubectl-kapr recommend -n "$NAMESPACE" -o yaml "$@" >"$file"
  [ ! -s "$file" ] || commit
  local number
  number=$(gh pr list --head "$branch" --state open --json number --jq '.[0].number // empty')
  if [ "$(git rev-parse HEAD)" = "$base" ]; then
    echo "nothing to propose"
    [ -z "$number" ] || gh pr close "$number"
    return
  fi
  git add "$file"
  git diff --cached --quiet || git commit --quiet --message "Recommend resources for $NAMESPACE"
  git push --force --set-upstream origin "$branch"
  local action=(create --head "$branch")
  [ -z "$number" ] || action=(edit "$number")
  git log --reverse --format='### %s%n```%n%b```' "$base..HEAD~" |
    gh pr "${action[@]}" --title "Right-size $NAMESPACE" --body-file -
}

apply() {
  # A workload that is not in the pull request would lose its values at the next sync, so it gets no canary.
  local listed workloads status=0
  listed=$(commit --dry-run -o 'jsonpath={range .items[*]}{.workload.kind}/{.workload.name} {.proposed} {.files[*]}{"\n"}{end}')
  [ -n "$listed" ] || { echo "the branch has no values to roll out" >&2 && return 1; }
  # The canary must test what was approved.
  if grep ' true .' <<<"$listed" | cut -d' ' -f1 >&2; then
    echo "these manifests differ from $file: change or remove their values in that file too" >&2
    return 1
  fi
  mapfile -t workloads < <(cut -d' ' -f1 <<<"$listed")
  kubectl-kapr rollout -f "$file" "${workloads[@]}" --yes "$@" || status=$?
  # Takes out the values that have failed. adopt refuses to merge while any others are not validated.
  commit
  git push origin "HEAD:refs/heads/$branch"
  kubectl-kapr adopt -f "$file" "${workloads[@]}" --yes -- \
    gh pr merge "$branch" --merge --match-head-commit "$(git rev-parse HEAD)"
  return "$status"
}

case ${1:-} in
  propose | apply) "$@" ;;
  *) echo "usage: $0 propose|apply [FLAGS]" >&2 && exit 2 ;;
esac
