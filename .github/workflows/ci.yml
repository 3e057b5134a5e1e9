name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        stage: [checks, test, scenarios]
    # .ci/run needs Debian's packages, and root with network namespaces and loop devices.
    container:
      image: rust:1.100.1-bookworm
      options: --privileged --init --volume /dev:/dev
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: "25"
      # Debian's own GCC and Python are older.
      - uses: mamba-org/setup-micromamba@v2
        with:
          environment-name: tools
          create-args: gcc_impl_linux-64=16 python=3.15
          micromamba-root-path: /opt/conda
          init-shell: none
      - name: Select GCC, Python and Maven
        shell: bash
        run: |
          tools=/opt/conda/envs/tools/bin
          mkdir -p /opt/tools/bin
          # The sysroot makes GCC use Debian's headers and libraries.
          printf '#!/bin/sh\nexec %s --sysroot=/ "$@"\n' "$tools/x86_64-conda-linux-gnu-gcc" >/opt/tools/bin/cc
          chmod +x /opt/tools/bin/cc
          ln -s "$tools/python3" /opt/tools/bin/
          curl --fail --silent --show-error https://repo.maven.apache.org/maven2/org/apache/maven/apache-maven/3.10.3/apache-maven-3.10.3-bin.tar.gz |
            tar --extract --gzip --directory /opt/tools --strip-components 1
          echo /opt/tools/bin >>"$GITHUB_PATH"
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - uses: actions/cache@v6
        with:
          path: |
            ~/.cache/rollcall-ci
            ~/.m2/repository
            /usr/local/cargo/registry
            /usr/local/cargo/bin/cargo-deny
            /usr/local/cargo/bin/mdbook
          key: ${{ matrix.stage }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.ci/run', '.github/workflows/ci.yml') }}
      - run: .ci/run ${{ matrix.stage }}
      # Not in .ci/run, whose result must depend on the commit alone.
      - name: Check security advisories
        if: matrix.stage == 'checks'
        run: cargo deny --all-features check advisories

  macos:
    runs-on: macos-26
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup default 1.100.1
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - run: cargo xtask demo --once
      - run: cargo xtask release --binary target/debug/rollcall
      - run: cargo xtask test
