name: nightly
on:
  schedule: [{cron: "17 3 * * *"}]
  workflow_dispatch:
env:
  CHAOS: .venv/bin/weaklink chaos plans/craq plans/demo plans/faults plans/raft plans/zookeeper plans/zookeeper/recipes --max-time 30m --junit-xml results/chaos.xml
jobs:
  night:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        include:
          - {name: tests, run: make night BUDGET=60m}
          - {name: sim, run: make .venv/ready && $CHAOS --driver sim}
          - {name: live, run: make .venv/ready && $CHAOS --driver live}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with: {python-version: "3.11"}
      - uses: actions/cache/restore@v4  # saved failures are retried first
        with:
          path: results
          key: results-${{ matrix.name }}-${{ github.run_id }}
          restore-keys: results-${{ matrix.name }}-
      - run: ${{ matrix.run }}
      - if: always() && matrix.name != 'tests'
        run: .venv/bin/weaklink github
      - if: always()
        uses: actions/cache/save@v4
        with:
          path: results
          key: results-${{ matrix.name }}-${{ github.run_id }}
      - if: failure()
        uses: actions/upload-artifact@v4
        with: {name: "results-${{ matrix.name }}", path: results/}
