# Run the CI checks; with --full, also the other Kubernetes versions and the slow cluster tests.
check *arguments:
    .ci/run {{arguments}}

test:
    cargo test

lint:
    cargo fmt --all --check
    cargo clippy --workspace --all-targets -- -D warnings
    RUSTDOCFLAGS="-D warnings" cargo doc --no-deps

# Regenerate the command reference, exit codes, RBAC roles, man pages and completions.
reference:
    cargo run -q -- reference

# Run the cluster tests on a real node. Requires root and the programs that tests/cluster names.
e2e *arguments:
    tests/cluster test {{arguments}}

demo:
    cargo run -- demo

# Build this checkout and install it through krew.
install:
    release/krew-install
