# Runs each part of the tests and checks advisories, once a week. The jobs only read the cache of ci.yaml:
# a cache for each part would evict it.
name: scheduled

on:
  schedule:
    - cron: "17 2 * * 1"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: scheduled-${{ github.ref }}

defaults:
  run:
    shell: bash

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        run: scripts/test.sh --list | jq --raw-input --null-input --raw-output '"parts=\([inputs])"' >>"$GITHUB_OUTPUT"

  test:
    name: make test-${{ matrix.part }}
    needs: list
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
        include:
          - part: arm64
    runs-on: ubuntu-24.04
    env:
      PART: ${{ matrix.part }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # The part `upgrade` starts at the newest release tag.
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - run: rustup target add aarch64-unknown-linux-gnu
        if: matrix.part == 'arm64'
      - run: .github/as-root make "test-$PART"
        timeout-minutes: 300
      # The names of logs contain colons, which an artifact does not allow.
      - run: tar -czf logs.tar.gz --ignore-failed-read target/e2e target/test-logs e2e/fuzz/artifacts
        if: failure()
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: logs-${{ matrix.part }}
          path: logs.tar.gz

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
        with:
          cache: false
      - run: make advisories
