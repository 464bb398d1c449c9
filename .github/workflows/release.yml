# On a tag v1.2.3: builds the archives of krew-manifest.yaml, pushes the image for `job`, publishes the release, and opens
# a pull request in krew-index. The first release needs manual steps: see "Releasing" in CONTRIBUTING.md.
name: release
on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions: {contents: read}

env:
  # Pinned, so that the compiler does not depend on the image of a runner.
  RUSTUP_TOOLCHAIN: 1.100.1

jobs:
  version:
    runs-on: ubuntu-24.04
    outputs:
      image: ${{ steps.version.outputs.image }}
    steps:
    - uses: actions/checkout@v7
    - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --no-self-update
    - name: Compare the tag with the crate version
      id: version
      run: |
        version=$(cargo metadata --no-deps --format-version 1 | jq -r '.packages[] | select(.name == "kubectl-kapr").version')
        if [ "$GITHUB_REF_NAME" != "v$version" ]; then
          echo "::error::the tag is $GITHUB_REF_NAME, but Cargo.toml has version $version"
          exit 1
        fi
        echo "image=ghcr.io/${GITHUB_REPOSITORY,,}:$version" >>"$GITHUB_OUTPUT"

  build:
    needs: version
    strategy:
      matrix:
        include:
        - {os: linux, arch: amd64, target: x86_64-unknown-linux-musl, runner: ubuntu-24.04}
        - {os: linux, arch: arm64, target: aarch64-unknown-linux-musl, runner: ubuntu-24.04-arm}
        # This runner is arm64, so the binary runs under Rosetta.
        - {os: darwin, arch: amd64, target: x86_64-apple-darwin, runner: macos-15}
        - {os: darwin, arch: arm64, target: aarch64-apple-darwin, runner: macos-15}
        - {os: windows, arch: amd64, target: x86_64-pc-windows-msvc, runner: windows-2022}
    runs-on: ${{ matrix.runner }}
    defaults:
      run: {shell: bash}
    env:
      BINARY: target/${{ matrix.target }}/dist/kubectl-kapr${{ matrix.os == 'windows' && '.exe' || '' }}
      # Windows does not come with vcruntime140.dll.
      CARGO_TARGET_X86_64_PC_WINDOWS_MSVC_RUSTFLAGS: -C target-feature=+crt-static
    steps:
    - uses: actions/checkout@v7
    # ring has a little C, which needs musl's headers.
    - if: matrix.os == 'linux'
      run: sudo apt-get update -q && sudo apt-get install -y -q musl-tools
    - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --no-self-update --target ${{ matrix.target }}
    # No cache: a tag cannot read that of an earlier tag, and a published binary is built from its sources alone.
    - run: cargo build --profile dist --locked --target ${{ matrix.target }}
      env:
        KAPR_RELEASE_IMAGE: ${{ needs.version.outputs.image }}
    - name: Run the binary
      timeout-minutes: 5
      run: |
        "$BINARY" --version | grep -F "${GITHUB_REF_NAME#v}"
        "$BINARY" demo
    # The runner has the DLL, so the demo would pass either way.
    - name: Check that the C runtime is linked statically
      if: matrix.os == 'windows'
      run: |
        if grep -qai 'vcruntime140[.]dll' "$BINARY"; then
          echo "::error::the binary needs vcruntime140.dll"
          exit 1
        fi
    - uses: actions/upload-artifact@v7
      with:
        name: ${{ matrix.os }}_${{ matrix.arch }}
        path: ${{ env.BINARY }}

  publish:
    needs: [version, build]
    runs-on: ubuntu-24.04
    permissions: {contents: write, packages: write}
    steps:
    - uses: actions/checkout@v7
    - uses: actions/download-artifact@v8
      with: {path: built}
    - name: Package the archives and the image
      run: |
        chmod +x built/linux_amd64/kubectl-kapr
        built/linux_amd64/kubectl-kapr reference --dir generated
        for folder in built/*; do
          name=${folder##*/}
          release/package "$folder"/kubectl-kapr* "${name%_*}" "${name#*_}" archives generated/docs/man
        done
        release/image "${GITHUB_REF_NAME#v}" archives \
          amd64=built/linux_amd64/kubectl-kapr arm64=built/linux_arm64/kubectl-kapr
        (cd archives && sha256sum ./* >SHA256SUMS)
    - name: Push the image
      run: |
        skopeo login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
        skopeo copy --all "oci-archive:archives/kubectl-kapr_${GITHUB_REF_NAME#v}.oci.tar" "docker://$IMAGE"
      env:
        GH_TOKEN: ${{ github.token }}
        IMAGE: ${{ needs.version.outputs.image }}
    - run: gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes archives/*
      env:
        GH_TOKEN: ${{ github.token }}

  # The bot is a third party's, so it gets no write access. It downloads the published archives to hash them.
  krew:
    needs: publish
    runs-on: ubuntu-24.04
    permissions: {contents: read}
    steps:
    - uses: actions/checkout@v7
      with: {persist-credentials: false}
    - uses: actions/checkout@v7
      with: {repository: kubernetes-sigs/krew-index, path: krew-index, persist-credentials: false}
    - if: hashFiles('krew-index/plugins/kapr.yaml') == ''
      run: echo "::notice::krew-index does not have kapr yet, so submit plugins/kapr.yaml by hand"
    - if: hashFiles('krew-index/plugins/kapr.yaml') != ''
      uses: rajatjindal/krew-release-bot@v0.0.51
      with: {krew_template_file: krew-manifest.yaml}
