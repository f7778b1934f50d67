name: ci
on: [push, pull_request]
permissions:
  contents: read
concurrency:  # A new push to a branch cancels the run for its previous commit.
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true
jobs:
  check:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with: {python-version: "3.11"}
      - run: make check
      - run: make docs
  # This job and the next run the steps of .ci/run.
  minimal:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    container:
      image: python:3.11-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
      - name: Trust the checkout, which belongs to the runner's user
        run: git config --global --add safe.directory '*'
      - run: apt-get update -qq && apt-get install -y -qq debootstrap
      - run: .ci/minimal
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.12", "3.13", "3.14"]
    container:
      # .ci/install needs root and Debian's package names.
      image: python:${{ matrix.python }}-bookworm
      # The tests use namespaces, mounts and FUSE. The init process reaps killed daemons.
      options: --privileged --init
    env:
      PYTEST_FLAGS: --allowed-skips=.ci/allowed-skips
      WEAKLINK_NATIVE: must
    steps:
      - uses: actions/checkout@v4
      # For the examples in JavaScript and Go, and for json-server. The image has neither.
      - uses: actions/setup-node@v4
        with: {node-version: "22"}
      - uses: actions/setup-go@v5
        with: {go-version: stable, cache: false}
      # .ci/install uses it to install Compose and MongoDB.
      - uses: mamba-org/setup-micromamba@v2
        with: {micromamba-binary-path: /usr/local/bin/micromamba, init-shell: none}
      - name: Trust the checkout, which belongs to the runner's user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Allow unprivileged user namespaces
        run: sysctl --ignore --write kernel.apparmor_restrict_unprivileged_userns=0
      - name: Install the databases
        run: .ci/install
      - run: make test
      - run: make test-slow
      - if: failure()
        uses: actions/upload-artifact@v4
        with: {name: "results-${{ matrix.python }}", path: results/}
  # Tests that are marked `linux` are skipped. These runners cannot run a container engine.
  macos:
    runs-on: macos-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with: {python-version: "3.13"}
      - run: make demo
      - name: The checker finds the violation in a recorded history
        run: |
          status=0
          .venv/bin/weaklink check docs/examples/etcd-report || status=$?
          test "$status" = 1
      - run: make test PYTEST_FLAGS=-rs
  # The test suite never pulls an image. This job runs the Compose examples with the official ones.
  compose:
    runs-on: ubuntu-latest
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
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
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
        uses: actions/upload-artifact@v4
        with: {name: "results-${{ matrix.example }}", path: "apps/docs/examples/${{ matrix.example }}/results/"}
