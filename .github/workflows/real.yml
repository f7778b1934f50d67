# All tests of the core with everything installed, and the other supported platforms.
name: real
on:
  schedule: [{cron: "47 0 * * *"}]
  workflow_dispatch:
permissions:
  contents: read
concurrency:  # A new run for a branch cancels the one that it supersedes.
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true
jobs:
  shards:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4, 5, 6]
    container:
      # .ci/install needs root and Debian's package names.
      image: python:3.11-bookworm
      # The tests use namespaces, mounts and FUSE. The init process reaps killed daemons.
      options: --privileged --init
    env:
      PYTEST_FLAGS: --record-durations
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/install
      - run: make real PART=tests SHARD=${{ matrix.shard }}/6
        timeout-minutes: 70  # Add a shard when one comes close to this.
      - name: Print the durations that differ from those recorded
        if: always()
        run: git diff --unified=0 tests/durations.json
      - if: failure()
        uses: ./.github/actions/keep-results
        with: {name: "shard-${{ matrix.shard }}"}
  python:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        python: ["3.12", "3.13", "3.14"]
    container:
      # .ci/install needs root and Debian's package names.
      image: python:${{ matrix.python }}-bookworm
      # The tests use namespaces, mounts and FUSE. The init process reaps killed daemons.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/install
      - run: make test
      - run: make test-slow
      - if: failure()
        uses: ./.github/actions/keep-results
        with: {name: "python-${{ matrix.python }}"}
  # Tests that are marked `linux` are skipped. These runners cannot run a container engine.
  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with: {python-version: "3.13"}
      - run: make demo
      - name: The checker finds the violation in a recorded history
        run: |
          status=0
          .venv/bin/weaklink check docs/examples/etcd-report || status=$?
          test "$status" = 1
      - run: make test PYTEST_FLAGS=-rs
      - if: failure()
        uses: ./.github/actions/keep-results
        with: {name: macos}
  docs:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with: {python-version: "3.11"}
      - run: make docs
