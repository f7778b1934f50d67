# Tests the installation: each night, and for a change to the packaging. The sdist and the wheels are
# kept as artifacts, and are not published.
name: wheels
on:
  schedule: [{cron: "47 2 * * *"}]
  push:
    branches: [main]
    tags: ["v*"]
    paths:
      - pyproject.toml
      - constraints.txt
      - hatch_build.py
      - Makefile
      - scripts/install.py
      - "**.c"
      - "**.pxd"
      - .ci/minimal
      - .github/workflows/wheels.yml
  pull_request:
    paths:
      - pyproject.toml
      - constraints.txt
      - hatch_build.py
      - Makefile
      - scripts/install.py
      - "**.c"
      - "**.pxd"
      - .ci/minimal
      - .github/workflows/wheels.yml
  workflow_dispatch:
permissions:
  contents: read
concurrency:  # A new run for a branch cancels the one that it supersedes.
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true
jobs:
  # The README's two commands, with nothing but its requirements.
  minimal:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    container:
      image: python:3.11-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
      - name: Trust the checkout, which belongs to the runner's user
        run: git config --global --add safe.directory '*'
      - run: .ci/install debootstrap
      - run: .ci/minimal
  sdist:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
      - run: pipx run build --sdist
      - run: pipx run twine check --strict dist/*
      - uses: actions/upload-artifact@v6
        with: {name: sdist, path: dist/, retention-days: 7}
  wheels:
    needs: sdist
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        include:
          - {architecture: x86_64, runner: ubuntu-24.04}
          - {architecture: aarch64, runner: ubuntu-24.04-arm}
    steps:
      # Building from the sdist shows that it is complete. The settings are in pyproject.toml.
      - uses: actions/download-artifact@v7
        with: {name: sdist, path: dist/}
      - run: pipx run --spec 'cibuildwheel>=3.1,<4' cibuildwheel --output-dir wheelhouse dist/*.tar.gz
      - uses: actions/upload-artifact@v6
        with: {name: "wheels-${{ matrix.architecture }}", path: wheelhouse/, retention-days: 7}
  # cibuildwheel's container forbids the namespaces that a simulated database needs.
  install:
    needs: wheels
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with: {python-version: "3.11"}
      - uses: actions/download-artifact@v7
        with: {name: wheels-x86_64, path: build/wheels/}
      - name: Allow unprivileged user namespaces
        run: sudo sysctl --ignore --write kernel.apparmor_restrict_unprivileged_userns=0
      - run: make .venv/ready-dev
      - name: Test the wheel without a compiler, and the sdist as pure Python
        run: |
          WEAKLINK_TEST_WHEEL=$(ls build/wheels/*-cp311-*.whl)
          export WEAKLINK_TEST_WHEEL
          .venv/bin/pytest --real --allowed-skips=.ci/allowed-skips tests/integration/release apps/tests/integration/release
      - if: failure()
        uses: ./.github/actions/keep-results
        with: {name: install}
