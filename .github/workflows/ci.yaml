# Runs .ci/run for each change. scheduled.yaml has the other tests.
name: ci

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
        id: setup
      # After the timeout of a step, unlike that of a job, the cache and the logs are still saved.
      - run: .github/as-root .ci/run
        timeout-minutes: 150
      - uses: actions/cache/save@v5
        if: ${{ !cancelled() && steps.setup.outcome == 'success' && steps.setup.outputs.cache-hit != 'true' }}
        with:
          path: ${{ steps.setup.outputs.cache-paths }}
          key: ${{ steps.setup.outputs.cache-prefix }}${{ job.status }}
      # The names of logs contain colons, which an artifact does not allow.
      - run: tar -czf logs.tar.gz --ignore-failed-read -C ~/.cache/trilith/source target/e2e target/test-logs
        if: failure()
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: logs
          path: logs.tar.gz
