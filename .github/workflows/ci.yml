name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch: # runs the nightly tests

permissions:
  contents: read

jobs:
  ci:
    if: github.event_name == 'push' || github.event_name == 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        # tests/project/test_ci.py compares these steps with those of .ci/run.
        step: [test, check, docs, test-slow, campaigns, test-etcd, test-redis]
        python: ["3.11"]
        include:
          - step: test
            python: "3.15"
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the upgrade tests run earlier releases
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
          cache: pip
          cache-dependency-path: constraints.txt
      - run: sudo apt-get update && sudo apt-get install -y etcd-server etcd-client redis-server
        if: startsWith(matrix.step, 'test-')
      - run: .ci/run ${{ matrix.step }}

  nightly:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          # The last one is the default. The part `pythons` finds the others in PATH.
          python-version: |
            3.15
            3.14
            3.13
            3.12
            3.11
      - run: sudo apt-get update && sudo apt-get install -y etcd-server etcd-client nghttp2-client
      # Status 4 means that nothing failed, but the runner lacks root, Wine or other programs. make would hide it.
      - run: |
          make setup
          .venv/bin/python -u -m tools.checks nightly || {
            test $? = 4 && echo "::warning::Some pieces did not run completely. The table lists them."
          }
