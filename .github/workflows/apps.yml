# All tests of application testing: each night, and for a change to it.
name: apps
on:
  schedule: [{cron: "47 1 * * *"}]
  push:
    branches: [main]
    paths: ["apps/**", .github/workflows/apps.yml]
  pull_request:
    paths: ["apps/**", .github/workflows/apps.yml]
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
        shard: [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12]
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
      - run: make real PART=apps/tests SHARD=${{ matrix.shard }}/12
        timeout-minutes: 70  # Add a shard when one comes close to this.
      - name: Print the durations that differ from those recorded
        if: always()
        run: git diff --unified=0 tests/durations.json
      - if: failure()
        uses: ./.github/actions/keep-results
        with: {name: "shard-${{ matrix.shard }}"}
  # The test suite never pulls an image. This job runs the Compose examples with the official ones.
  compose:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        include:
          - {example: compose-shop, bug: BUG=lost}
          - {example: compose-etcd, bug: READ_MODE=serializable}
    defaults:
      run: {working-directory: "apps/docs/examples/${{ matrix.example }}"}
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with: {python-version: "3.11"}
      - run: sudo apt-get update -qq && sudo apt-get install -y -qq nftables iptables
      - run: pip install "${GITHUB_WORKSPACE}[compose,redis]"
      - run: docker compose pull --ignore-buildable
      - name: The correct version passes
        run: weaklink run plan.yaml
      - name: The bug is found
        run: |
          status=0
          ${{ matrix.bug }} weaklink run plan.yaml || status=$?
          test "$status" = 1
      - if: failure()
        uses: actions/upload-artifact@v6
        with: {name: "results-${{ matrix.example }}", path: "apps/docs/examples/${{ matrix.example }}/results/", retention-days: 7}
