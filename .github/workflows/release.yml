name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  linux:
    needs: ci
    strategy:
      matrix:
        include:
          - { platform: linux-amd64, runner: ubuntu-24.04 }
          - { platform: linux-arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    # The packages need this container's glibc, 2.35, or a newer one.
    container: ubuntu:22.04
    timeout-minutes: 180
    steps:
      # Without Git, the checkout would have no commit for `rollcall --version`.
      - name: Install the build tools
        shell: bash
        run: |
          apt-get update
          DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends build-essential ca-certificates curl git openssl
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          curl --proto '=https' --fail --silent --show-error https://sh.rustup.rs | sh -s -- -y --profile minimal --default-toolchain 1.100.1 --component llvm-tools
          echo "$HOME/.cargo/bin" >>"$GITHUB_PATH"
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - run: cargo xtask release --tag "$GITHUB_REF_NAME"
      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.platform }}
          path: target/release-files
          if-no-files-found: error

  macos:
    needs: ci
    runs-on: macos-26
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup default 1.100.1
      - run: rustup component add llvm-tools
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - run: cargo xtask release --tag "$GITHUB_REF_NAME"
      - uses: actions/upload-artifact@v6
        with:
          name: darwin-arm64
          path: target/release-files
          if-no-files-found: error

  image:
    # Nothing is pushed unless the tag matches the version and every platform builds.
    needs: [linux, macos]
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: crates/tools/xtask/packaging/push-image
        env:
          GH_TOKEN: ${{ github.token }}

  publish:
    needs: image
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          path: target/platforms
      - run: crates/tools/xtask/packaging/publish target/platforms
        env:
          GH_TOKEN: ${{ github.token }}
