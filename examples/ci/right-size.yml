# Copy this file to .github/workflows/, and right-size.sh and install-tools.sh to .github/.
# Keep its name, and set NAMESPACES below.
# docs/guides/ci.md in kapr's repository lists the secrets and permissions that the jobs need.
name: right-size

on:
  schedule:
  # Weekly for propose, and daily for verify and undo. The jobs repeat the second line in their conditions.
  - cron: "0 6 * * 1"
  - cron: "0 5 * * *"
  workflow_dispatch:
    inputs:
      branch:
        description: To apply, the approved branch, such as right-size/shop. Leave it empty to propose and verify.
  pull_request_review:
    types: [submitted]
  # This event runs the default branch's copy of this file. In a public repository, GitHub blocks it by default.
  pull_request_target:
    types: [closed]

# Each job names its own.
permissions: {}

env:
  # Separated by spaces. Each entry gets its own pull request: a namespace, a group such as web=shop,cart, or all=*.
  NAMESPACES: shop
  # How long the workloads are held for the merge queue and the sync. A later sync replaces their pods.
  HOLD_TIMEOUT: 10m
  # How long apply waits for running checks.
  CHECK_TIMEOUT: 30m
  # merge, squash or rebase. By default, the first that the repository allows.
  # MERGE_METHOD: squash
  # For the text of the pull request: the flags of `apply` below, and perhaps --cpu-price and --memory-price.
  PLAN_FLAGS: --verify
  # Also merges cuts that no canary can test, or without Prometheus.
  # REQUIRE_CANARY: false
  # Leaves out the values that need new pods, such as missing requests.
  # ALL_VALUES: false
  # For repositories with rules for commit messages.
  # SUBJECT_PREFIX: "chore: "
  # SIGNOFF: true
  # The jobs need Prometheus. Unless it is named here, kapr discovers it, which the role `view` does not permit.
  # KAPR_PROMETHEUS_URL: https://prometheus.example.com
  GIT_AUTHOR_NAME: right-size
  GIT_AUTHOR_EMAIL: right-size@example.com
  GIT_COMMITTER_NAME: right-size
  GIT_COMMITTER_EMAIL: right-size@example.com

jobs:
  # A review runs the pull request's copy of this file. So this job gets no secret, and only starts the default branch's copy.
  relay:
    if: >-
      github.event.review.state == 'approved'
      && github.event.pull_request.head.repo.full_name == github.repository
      && startsWith(github.event.pull_request.head.ref, 'right-size/')
    runs-on: ubuntu-latest
    permissions:
      actions: write
    steps:
    - env:
        GH_TOKEN: ${{ github.token }}
        DEFAULT_BRANCH: ${{ github.event.repository.default_branch }}
        BRANCH: ${{ github.event.pull_request.head.ref }}
        REVIEWER: ${{ github.event.review.user.login }}
      run: |
        permission=$(gh api "repos/$GITHUB_REPOSITORY/collaborators/$REVIEWER/permission" --jq .permission)
        [[ $permission =~ ^(admin|write)$ ]] || { echo "$REVIEWER has no write access" && exit 0; }
        gh api "repos/$GITHUB_REPOSITORY/actions/workflows/right-size.yml/dispatches" -f "ref=$DEFAULT_BRANCH" -f "inputs[branch]=$BRANCH"

  # Anyone who can push can start this workflow. So this job asks the API for the approval.
  select:
    if: >-
      github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
      || github.event_name == 'pull_request_target' && !github.event.pull_request.merged
      && github.event.pull_request.head.repo.full_name == github.repository
      && startsWith(github.event.pull_request.head.ref, 'right-size/')
    runs-on: ubuntu-latest
    permissions:
      pull-requests: read
    outputs:
      groups: ${{ steps.list.outputs.groups }}
      name: ${{ steps.group.outputs.name }}
      namespaces: ${{ steps.group.outputs.namespaces }}
      commit: ${{ steps.approval.outputs.commit }}
      closed: ${{ steps.closed.outputs.groups }}
    steps:
    - id: list
      run: |
        jq -rn '"groups=\([env.NAMESPACES | scan("\\S+") | split("=") | {name: first, namespaces: last}])"' >>"$GITHUB_OUTPUT"
    - id: group
      if: inputs.branch
      env:
        BRANCH: ${{ inputs.branch }}
        ALL_GROUPS: ${{ steps.list.outputs.groups }}
      run: |
        jq -er 'first(.[] | select("right-size/" + .name == env.BRANCH)) | "name=\(.name)\nnamespaces=\(.namespaces)"' \
          <<<"$ALL_GROUPS" >>"$GITHUB_OUTPUT" || { echo "NAMESPACES lacks this branch" >&2 && exit 1; }
    # Only these groups get a job for undo. Any other would cancel an apply that waits in the queue of its group.
    - id: closed
      if: github.event.schedule == '0 5 * * *' || github.event_name == 'pull_request_target'
      env:
        GH_TOKEN: ${{ github.token }}
        ALL_GROUPS: ${{ steps.list.outputs.groups }}
      run: |
        closed='[]'
        for name in $(jq -r '.[].name' <<<"$ALL_GROUPS"); do
          state=$(gh pr list --repo "$GITHUB_REPOSITORY" --head "right-size/$name" --state all --json number,state,isCrossRepository \
            --jq 'map(select(.isCrossRepository | not)) | max_by([.state == "OPEN", .number]) | .state // empty')
          [ "$state" != CLOSED ] || closed=$(jq -c --arg name "$name" --argjson closed "$closed" '$closed + map(select(.name == $name))' <<<"$ALL_GROUPS")
        done
        [ "$closed" = '[]' ] || echo "groups=$closed" >>"$GITHUB_OUTPUT"
    - id: approval
      if: inputs.branch
      env:
        GH_TOKEN: ${{ github.token }}
        BRANCH: ${{ inputs.branch }}
      run: |
        fail() { echo "$1" >&2 && exit 1; }
        repo=repos/$GITHUB_REPOSITORY
        pull=$(gh api "$repo/pulls?head=$GITHUB_REPOSITORY_OWNER:$BRANCH&base=$GITHUB_REF_NAME" \
          --jq 'map(select(.head.repo.id == .base.repo.id))[0] // empty | "\(.number) \(.head.sha)"')
        [ -n "$pull" ] || fail "$BRANCH has no open pull request"
        reviews=$(gh api "$repo/pulls/${pull% *}/reviews" --paginate --jq '.[] | select(.state != "COMMENTED" and .state != "PENDING")')
        for reviewer in $(jq -rs --arg commit "${pull#* }" '
          group_by(.user.login)[] | last | select(.state == "APPROVED" and .commit_id == $commit).user.login' <<<"$reviews"); do
          # author_association cannot tell: a private member may appear as CONTRIBUTOR, and a MEMBER may have only read access.
          if [[ $(gh api "$repo/collaborators/$reviewer/permission" --jq .permission) =~ ^(admin|write)$ ]]; then
            echo "commit=${pull#* }" >>"$GITHUB_OUTPUT"
            exit 0
          fi
        done
        fail "nobody with write access has approved the last commit of $BRANCH"

  propose:
    needs: select
    if: github.event.schedule != '0 5 * * *' && !inputs.branch && github.event_name != 'pull_request_target'
    strategy:
      fail-fast: false
      matrix:
        group: ${{ fromJSON(needs.select.outputs.groups) }}
    env:
      GROUP_NAME: ${{ matrix.group.name }}
      GROUP_NAMESPACES: ${{ matrix.group.namespaces }}
      # With GITHUB_TOKEN, the checks wait for an approval, and a merge starts no deploy. If you need those, set the secret.
      GH_TOKEN: ${{ secrets.RIGHT_SIZE_TOKEN || github.token }}
    runs-on: self-hosted
    environment: propose
    permissions:
      contents: write
      pull-requests: write
    # A concurrency group spans the repository, and a new job cancels the one that waits in it. So each branch has its own.
    concurrency: right-size/${{ matrix.group.name }}
    steps:
    - uses: actions/checkout@v7
      with:
        token: ${{ env.GH_TOKEN }}
        fetch-depth: 0
    - name: Install the tools
      run: |
        .github/install-tools.sh "$RUNNER_TEMP/bin" gh jq kubectl helm kubectl-kapr
        echo "$RUNNER_TEMP/bin" >>"$GITHUB_PATH"
    - env:
        CONFIG: ${{ secrets.KUBECONFIG }}
      run: |
        export KUBECONFIG=$RUNNER_TEMP/kubeconfig
        (umask 077 && printenv CONFIG >"$KUBECONFIG")
        exec .github/right-size.sh propose

  # Fails if a lowered value needs attention. It changes nothing.
  verify:
    needs: select
    if: github.event.schedule == '0 5 * * *' || github.event_name == 'workflow_dispatch' && !inputs.branch
    strategy:
      fail-fast: false
      matrix:
        group: ${{ fromJSON(needs.select.outputs.groups) }}
    env:
      GROUP_NAME: ${{ matrix.group.name }}
      GROUP_NAMESPACES: ${{ matrix.group.namespaces }}
    runs-on: self-hosted
    environment: propose
    permissions:
      contents: read
    steps:
    - uses: actions/checkout@v7
    - name: Install the tools
      run: |
        .github/install-tools.sh "$RUNNER_TEMP/bin" kubectl-kapr
        echo "$RUNNER_TEMP/bin" >>"$GITHUB_PATH"
    - env:
        CONFIG: ${{ secrets.KUBECONFIG }}
      run: |
        export KUBECONFIG=$RUNNER_TEMP/kubeconfig
        (umask 077 && printenv CONFIG >"$KUBECONFIG")
        exec .github/right-size.sh verify

  apply:
    needs: select
    if: needs.select.outputs.commit
    env:
      GROUP_NAME: ${{ needs.select.outputs.name }}
      GROUP_NAMESPACES: ${{ needs.select.outputs.namespaces }}
      COMMIT: ${{ needs.select.outputs.commit }}
      GH_TOKEN: ${{ secrets.RIGHT_SIZE_TOKEN || github.token }}
    runs-on: self-hosted
    environment: production
    permissions:
      contents: write
      pull-requests: write
      # To tell running checks from failed ones.
      actions: read
      checks: read
      statuses: read
    concurrency: right-size/${{ needs.select.outputs.name }}
    steps:
    - uses: actions/checkout@v7
      with:
        token: ${{ env.GH_TOKEN }}
        fetch-depth: 0
    - name: Install the tools
      run: |
        .github/install-tools.sh "$RUNNER_TEMP/bin" gh jq kubectl helm kubectl-kapr
        echo "$RUNNER_TEMP/bin" >>"$GITHUB_PATH"
    - name: Keep the script of the default branch, and check out the approved commit
      run: |
        cp .github/right-size.sh "$RUNNER_TEMP/"
        if [ -n "${FORGE_FILE:-}" ]; then cp "$FORGE_FILE" "$RUNNER_TEMP/forge.sh"; fi
        git switch --detach "$COMMIT"
    - env:
        CONFIG: ${{ secrets.KUBECONFIG }}
      # A cancellation signals only the step's own process, hence exec.
      run: |
        export KUBECONFIG=$RUNNER_TEMP/kubeconfig
        (umask 077 && printenv CONFIG >"$KUBECONFIG")
        export FORGE_FILE=${FORGE_FILE:+$RUNNER_TEMP/forge.sh}
        exec "$RUNNER_TEMP/right-size.sh" apply --verify --keep-going

  # Rolls back the values that have passed, if their pull request is closed instead of merged.
  undo:
    needs: select
    if: needs.select.outputs.closed
    strategy:
      fail-fast: false
      matrix:
        group: ${{ fromJSON(needs.select.outputs.closed) }}
    env:
      GROUP_NAME: ${{ matrix.group.name }}
      GROUP_NAMESPACES: ${{ matrix.group.namespaces }}
      GH_TOKEN: ${{ github.token }}
    runs-on: self-hosted
    environment: production
    permissions:
      contents: read
      pull-requests: read
    concurrency: right-size/${{ matrix.group.name }}
    steps:
    - uses: actions/checkout@v7
      with:
        fetch-depth: 0
    - name: Install the tools
      run: |
        .github/install-tools.sh "$RUNNER_TEMP/bin" gh jq kubectl helm kubectl-kapr
        echo "$RUNNER_TEMP/bin" >>"$GITHUB_PATH"
    - env:
        CONFIG: ${{ secrets.KUBECONFIG }}
      # The script checks out the closed commit, so a copy of it runs.
      run: |
        export KUBECONFIG=$RUNNER_TEMP/kubeconfig
        (umask 077 && printenv CONFIG >"$KUBECONFIG")
        cp .github/right-size.sh "$RUNNER_TEMP/"
        exec "$RUNNER_TEMP/right-size.sh" undo
