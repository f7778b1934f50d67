# The gate for every change.
name: ci
on: [push, pull_request]
permissions:
  contents: read
concurrency:  # A new run for a branch cancels the one that it supersedes.
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true
jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container:
      # .ci/install needs root and Debian's package names.
      image: python:3.11-bookworm
      # The tests use namespaces, mounts and FUSE. The init process reaps killed daemons.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
      - name: Trust the checkout, which belongs to the runner's user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run
      - if: failure()
        uses: ./.github/actions/keep-results
        with: {name: gate}
