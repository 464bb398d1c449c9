name: ci
on:
  pull_request:
  push:
    branches: [main]

permissions: {contents: read}

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

env:
  CARGO_INCREMENTAL: "0"
  # The oldest version that kapr supports. Pinned, because each release adds pedantic lints.
  RUSTUP_TOOLCHAIN: "1.100"

jobs:
  lint:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
    - uses: actions/checkout@v7
    - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
    - uses: Swatinem/rust-cache@v2
    - run: cargo fmt --all --check
    - run: cargo clippy --locked --workspace --all-targets -- -D warnings
    - run: cargo doc --locked --no-deps
      env: {RUSTDOCFLAGS: -D warnings}
    - uses: mamba-org/setup-micromamba@v3
    - run: .ci/scripts

  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
    - uses: actions/checkout@v7
    - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
    - uses: Swatinem/rust-cache@v2
    - run: cargo test --locked
      env: {KAPR_TEST_FULL: 1, PROPTEST_CASES: 256}
    - run: .ci/slow
    - run: benches/run detection
    - uses: taiki-e/install-action@v2
      with: {tool: cargo-nextest}
    - uses: helm/kind-action@v1
      with: {cluster_name: kapr, version: v0.33.0, kubectl_version: v1.37.0}
    - uses: azure/setup-helm@v5
      with: {version: v4.3.2}
    - name: Test commit, connections and the CI example with kubectl, helm and jq
      run: |
        # The comparison of connections mounts a service account in a user namespace.
        sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
        cargo nextest run --locked --profile kubectl --run-ignored only --no-tests fail
    - name: Load the test images
      run: |
        for tag in 1 2; do
          echo "FROM busybox:1.37" | docker build --provenance=false --tag "kapr.test/busybox:$tag" -
          kind load docker-image --name kapr "kapr.test/busybox:$tag"
        done
    - run: tests/e2e-context.sh
      env: {KAPR_TEST_CONTEXT: kind-kapr}

  # Every platform of krew-manifest.yaml, with the targets and runners of release.yml.
  platforms:
    strategy:
      fail-fast: false
      matrix:
        include:
        - {os: linux, arch: amd64, target: x86_64-unknown-linux-musl, runner: ubuntu-24.04}
        - {os: linux, arch: arm64, target: aarch64-unknown-linux-musl, runner: ubuntu-24.04-arm}
        # This runner is arm64, so the demo runs under Rosetta.
        - {os: darwin, arch: amd64, target: x86_64-apple-darwin, runner: macos-15}
        - {os: darwin, arch: arm64, target: aarch64-apple-darwin, runner: macos-15}
        - {os: windows, arch: amd64, target: x86_64-pc-windows-msvc, runner: windows-2022}
    name: ${{ matrix.os }}/${{ matrix.arch }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    env:
      # Windows does not come with vcruntime140.dll.
      CARGO_TARGET_X86_64_PC_WINDOWS_MSVC_RUSTFLAGS: -C target-feature=+crt-static
    steps:
    - uses: actions/checkout@v7
    # ring has a little C, which needs musl's headers.
    - if: matrix.os == 'linux'
      run: sudo apt-get update -q && sudo apt-get install -y -q musl-tools
    - run: rustup toolchain install ${{ env.RUSTUP_TOOLCHAIN }} --profile minimal --no-self-update --target ${{ matrix.target }}
    - uses: Swatinem/rust-cache@v2
      with:
        key: ${{ matrix.target }}
    - run: cargo build --locked --target ${{ matrix.target }}
    - run: cargo run --locked --target ${{ matrix.target }} -- demo
      timeout-minutes: 5
