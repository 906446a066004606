# The tests that need an image registry to be complete: the scenarios on kind, and compose.yaml with the
# real base images. `make verify` checks this file with actionlint. .ci/run has the other tests.
name: containers

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    name: make test-${{ matrix.part }}
    strategy:
      fail-fast: false
      matrix:
        part: [kubernetes, docker]
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    env:
      CARGO_INCREMENTAL: "0"
      RUSTUP_TOOLCHAIN: "1.95"
      TRILITH_CLUSTER: kind
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 22
      - uses: actions/setup-go@v6
        with:
          go-version-file: clients/go/go.mod
          cache: false
      - name: Install Rust
        run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - name: Install kind
        if: matrix.part == 'kubernetes'
        # Five machines need more inotify instances than Ubuntu allows.
        run: |
          go install sigs.k8s.io/kind@v0.31.0
          sudo sysctl fs.inotify.max_user_instances=1024 fs.inotify.max_user_watches=524288
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cargo/registry
            ~/.cache/trilith/build
            ~/.cache/trilith/kube
            ~/.cache/trilith/rocksdb
            ~/.cache/trilith/tools
          key: ${{ matrix.part }}-${{ env.RUSTUP_TOOLCHAIN }}-${{ hashFiles('Cargo.lock', 'e2e/cluster/**/go.sum') }}
      - run: make test-${{ matrix.part }}
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs-${{ matrix.part }}
          path: |
            target/e2e
            target/test-logs
