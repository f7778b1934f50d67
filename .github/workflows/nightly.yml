name: nightly
on:
  schedule: [{cron: "17 3 * * *"}]
  workflow_dispatch:
permissions:
  contents: read
concurrency: nightly  # No run is cancelled: each uses the results of the previous one.
env:
  PLANS: plans/craq plans/demo plans/faults plans/raft plans/zookeeper plans/zookeeper/recipes
jobs:
  search:
    name: ${{ matrix.name }}
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    strategy:
      fail-fast: false
      matrix:
        include:
          - {name: fuzz-craq, arguments: fuzz craq --driver sim --max-time 30m}
          - {name: fuzz-raft, arguments: fuzz raft --driver sim --max-time 30m}
          - {name: fuzz-zookeeper, arguments: fuzz zookeeper --driver sim --max-time 30m}
          - {name: chaos-sim, arguments: chaos $PLANS --driver sim --max-time 30m}
          # Live plans run one at a time, and the search passes only if all of them ran.
          - {name: chaos-live, arguments: chaos $PLANS --driver live --max-time 100m}
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with: {python-version: "3.11"}
      - run: make .venv/ready
      - name: Allow unprivileged user namespaces
        run: sudo sysctl --ignore --write kernel.apparmor_restrict_unprivileged_userns=0
      - name: Restore previous results, whose failures are retried first
        uses: actions/cache/restore@v5
        with:
          path: results
          key: night-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: night-
      - name: Search for bugs
        timeout-minutes: 120  # If the search hangs, this leaves time for the remaining steps.
        run: .venv/bin/weaklink ${{ matrix.arguments }} --junit-xml results/junit.xml
      - name: Select the results for the report
        if: always()
        run: .venv/bin/weaklink export upload/search-${{ matrix.name }}
      - if: always()
        uses: actions/upload-artifact@v6
        with:
          name: search-${{ matrix.name }}
          path: upload
          overwrite: true  # When the job is run again.
          if-no-files-found: error
          retention-days: 3
  # The live experiments compare timings, so nothing else may run on their machine.
  claims:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with: {python-version: "3.11"}
      - run: make .venv/ready-dev
      - name: Measure the claims of the lectures and papers
        timeout-minutes: 45
        run: .venv/bin/python -m bench.papers
      - name: Run every cell of the experiments
        if: always()
        timeout-minutes: 10
        run: .venv/bin/weaklink run plans/experiments --results-dir results/claims/runs
      - name: Upload the table, claims.md, with its plots
        if: always()
        uses: actions/upload-artifact@v6
        with:
          name: claims-${{ github.run_attempt }}
          if-no-files-found: error
          path: |
            results/claims
            !results/claims/runs/current
            !results/claims/runs/latest
            !results/claims/runs/*/latest
            !results/claims/runs/*/*/*/data*
          retention-days: 7
  scoreboard:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      # The plans install their own servers, except Galera, which comes from Debian 12.
      image: python:3.11-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
      - run: .ci/install
      - run: make .venv/ready-dev
      - name: Reproduce each of Jepsen's findings, and run its control
        timeout-minutes: 90
        run: .venv/bin/python -m bench.findings.scoreboard verify
      - if: always()
        uses: actions/upload-artifact@v6
        with:
          name: scoreboard-${{ github.run_attempt }}
          if-no-files-found: error
          path: |
            results/scoreboard
            !results/scoreboard/*/current
            !results/scoreboard/*/latest
            !results/scoreboard/*/*/latest
            !results/scoreboard/*/*/*/*/data*
          retention-days: 7
  tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    container:
      # With everything installed, a test that is skipped fails the job.
      image: python:3.11-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/install
      - run: make night BUDGET=60m
      - if: failure()
        uses: ./.github/actions/keep-results
        with: {name: tests}
  # The verdict on the night. It names every job, so that one which uploaded nothing is noticed.
  report:
    needs: [search, claims, scoreboard, tests]
    if: always()
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with: {python-version: "3.11"}
      - run: make .venv/ready
      - name: Restore previous results
        uses: actions/cache/restore@v5
        with:
          path: results
          key: night-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: night-
      - uses: actions/download-artifact@v7
        with: {pattern: search-*, path: jobs, merge-multiple: true}
      - name: Merge the results
        if: always()
        run: >-
          .venv/bin/weaklink merge
          jobs/search-fuzz-craq jobs/search-fuzz-raft jobs/search-fuzz-zookeeper
          jobs/search-chaos-sim jobs/search-chaos-live
          --job-result "search=${{ needs.search.result }}"
          --job-result "claims=${{ needs.claims.result }}"
          --job-result "scoreboard=${{ needs.scoreboard.result }}"
          --job-result "tests=${{ needs.tests.result }}"
      - name: Publish the summary
        if: always()
        run: .venv/bin/weaklink github
      - name: Upload the triage page, index.html, with its plots and reports
        if: always()
        uses: actions/upload-artifact@v6
        with:
          name: night-${{ github.run_attempt }}
          if-no-files-found: error
          path: results
          retention-days: 7
      - name: Save the results for the next run
        if: hashFiles('results/index.html') != '' && always()  # Never hide them with an empty cache.
        uses: actions/cache/save@v5
        with:
          path: results
          key: night-${{ github.run_id }}-${{ github.run_attempt }}
