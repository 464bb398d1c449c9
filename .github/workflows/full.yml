# Runs `.ci/run --full` every night. Its cluster tests use tests/cluster, which needs root: set the repository variable
# KAPR_FULL_RUNNER to the label of such a runner. Without it, the run warns of what it skipped.
# The runs under Wine and qemu (.ci/platforms) need root on that runner.
name: full
on:
  schedule:
  - cron: "17 2 * * *"
  workflow_dispatch:

permissions: {contents: read}

jobs:
  full:
    runs-on: ${{ vars.KAPR_FULL_RUNNER || 'ubuntu-24.04' }}
    timeout-minutes: 150
    steps:
    - uses: actions/checkout@v7
    # Pinned, because each release adds pedantic lints.
    - run: rustup toolchain install 1.100 --profile minimal --component clippy,rustfmt && rustup override set 1.100
    - uses: Swatinem/rust-cache@v2
      # Otherwise the action removes the programs in ~/.cargo/bin, which a self-hosted runner still needs.
      with: {cache-bin: false}
    - uses: taiki-e/install-action@v2
      with: {tool: "cargo-nextest,cargo-deny"}
    - uses: mamba-org/setup-micromamba@v3
    - uses: azure/setup-kubectl@v5
      with: {version: v1.37.0}
    - uses: azure/setup-helm@v5
      with: {version: v4.3.2}
    - if: runner.environment == 'github-hosted'
      run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
    - shell: bash
      run: |
        cargo fetch --locked
        .ci/run --full | tee "$RUNNER_TEMP/ci.log"
        tail -1 "$RUNNER_TEMP/ci.log" | sed -n 's/.*SKIPPED/::warning::skipped/p'
