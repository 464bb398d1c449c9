# Copy this file to .github/workflows/, and right-size.sh and install-tools.sh to .github/.
# For each namespace, make a copy and replace "shop".
# docs/guides/ci.md in kapr's repository lists the secrets and permissions that the jobs need.
name: right-size shop

on:
  schedule:
  # Weekly for propose, and daily for verify. Both jobs repeat the second line in their conditions.
  - cron: "0 6 * * 1"
  - cron: "0 5 * * *"
  workflow_dispatch:
  pull_request_review:
    types: [submitted]

permissions:
  contents: write
  pull-requests: write

env:
  NAMESPACE: shop
  # How long the workloads are held for the merge queue and the sync. A later sync replaces their pods.
  HOLD_TIMEOUT: 10m
  # merge, squash or rebase.
  MERGE_METHOD: merge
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
  # What GITHUB_TOKEN pushes or merges starts no checks and no deploy by itself. If you need those, set the secret.
  GH_TOKEN: ${{ secrets.RIGHT_SIZE_TOKEN || github.token }}
  GIT_AUTHOR_NAME: right-size
  GIT_AUTHOR_EMAIL: right-size@example.com
  GIT_COMMITTER_NAME: right-size
  GIT_COMMITTER_EMAIL: right-size@example.com

jobs:
  propose:
    if: github.event_name != 'pull_request_review' && github.event.schedule != '0 5 * * *'
    runs-on: self-hosted
    environment: propose
    # A group spans the repository, and a new job cancels the one that waits in it. So each namespace has its own.
    concurrency: right-size/shop
    steps:
    - uses: actions/checkout@v5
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
    if: github.event.schedule == '0 5 * * *' || github.event_name == 'workflow_dispatch'
    runs-on: self-hosted
    environment: propose
    permissions:
      contents: read
    steps:
    - uses: actions/checkout@v5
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

  # The next job runs the branch's script with access to production, so the reviewer must have write access.
  # author_association cannot tell: a private member may appear as CONTRIBUTOR, and a MEMBER may have only read access.
  reviewer:
    if: >-
      github.event.review.state == 'approved'
      && github.event.pull_request.head.repo.full_name == github.repository
      && github.event.pull_request.head.ref == 'right-size/shop'
    runs-on: self-hosted
    outputs:
      permission: ${{ steps.read.outputs.permission }}
    steps:
    - uses: actions/checkout@v5
      with:
        ref: ${{ github.event.repository.default_branch }}
    - name: Install the tools
      run: .github/install-tools.sh "$RUNNER_TEMP/bin" gh
    - id: read
      env:
        REVIEWER: ${{ github.event.review.user.login }}
      run: |
        permission=$(gh api "repos/$GITHUB_REPOSITORY/collaborators/$REVIEWER/permission" --jq .permission)
        echo "permission=$permission" | tee -a "$GITHUB_OUTPUT"

  apply:
    needs: reviewer
    if: contains(fromJSON('["admin", "write"]'), needs.reviewer.outputs.permission)
    runs-on: self-hosted
    environment: production
    concurrency: right-size/shop
    steps:
    - uses: actions/checkout@v5
      with:
        token: ${{ env.GH_TOKEN }}
        ref: ${{ github.event.review.commit_id }}
        fetch-depth: 0
    - name: Install the tools
      run: |
        .github/install-tools.sh "$RUNNER_TEMP/bin" gh jq kubectl helm kubectl-kapr
        echo "$RUNNER_TEMP/bin" >>"$GITHUB_PATH"
    - env:
        CONFIG: ${{ secrets.KUBECONFIG }}
      # A cancellation signals only the step's own process, hence exec.
      run: |
        export KUBECONFIG=$RUNNER_TEMP/kubeconfig
        (umask 077 && printenv CONFIG >"$KUBECONFIG")
        exec .github/right-size.sh apply --verify --max-failed 1
