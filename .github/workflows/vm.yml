# The guest's kernel, and the tests that boot it. The other workflows skip those tests.
name: vm
on:
  schedule: [{cron: "17 2 * * *"}]
  push:
    branches: [main]
    paths: ["harness/drivers/vm/**", "harness/replay/**", harness/run/guest_main.py, "tests/integration/vm/**", .github/workflows/vm.yml]
  pull_request:
    paths: ["harness/drivers/vm/**", "harness/replay/**", harness/run/guest_main.py, "tests/integration/vm/**", .github/workflows/vm.yml]
  workflow_dispatch:
permissions:
  contents: read
concurrency:  # A new run for a branch cancels the one that it supersedes.
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true
jobs:
  tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      # .ci/install needs root and Debian's package names.
      image: python:3.11-bookworm
      # The tests use namespaces, mounts and FUSE. The init process reaps killed daemons.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/install
      - name: Restore the kernel
        id: kernel
        uses: actions/cache/restore@v5
        with:
          path: ~/.cache/weaklink/kernels
          key: kernel-${{ hashFiles('harness/drivers/vm/kernel/**', 'harness/drivers/vm/kernel_*.py', 'harness/drivers/vm/linux_source.py') }}
      - name: Build the kernel if it was not cached, and boot it
        run: |
          .ci/install make flex bison bc patch
          .venv/bin/weaklink doctor --build-kernel >"$RUNNER_TEMP/doctor.txt"
          cat "$RUNNER_TEMP/doctor.txt"
          grep -q 'yes  driver: vm' "$RUNNER_TEMP/doctor.txt"
      - name: Save the kernel, even if a test fails later
        if: steps.kernel.outputs.cache-hit != 'true'
        uses: actions/cache/save@v5
        with:
          path: ~/.cache/weaklink/kernels
          key: ${{ steps.kernel.outputs.cache-primary-key }}
      - run: make real PART=tests/integration/vm
        timeout-minutes: 70
      - if: failure()
        uses: ./.github/actions/keep-results
        with: {name: vm}
