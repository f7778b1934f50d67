# Runs Weaklink nightly. Save this file as .github/workflows/weaklink.yml, and edit the two variables in `env`.
name: Weaklink
on:
  schedule: [{cron: "17 3 * * *"}]
  workflow_dispatch:  # allows manual runs
env:
  # If your plans need extras, put them first: weaklink[apps,postgres] @ git+https://...
  WEAKLINK: git+https://github.com/OWNER/weaklink  # the repository to install Weaklink from
  WEAKLINK_ARGS: fuzz plans/store.yaml --max-time 15m  # the command for each shard, with your plans
permissions:
  contents: read
concurrency: weaklink  # one run at a time, because each uses the previous results
jobs:
  search:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2]  # one machine for each, numbered from 1
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/setup-python@v6
        with: {python-version: "3.12"}
      - name: Prepare the machine for all faults, and for stack traces
        run: |
          sudo apt-get update
          sudo apt-get install --yes fuse3 libfuse3-dev gdb iptables nftables
          sudo sysctl --ignore --write kernel.apparmor_restrict_unprivileged_userns=0 kernel.yama.ptrace_scope=0
      - name: Install Weaklink
        run: pip install "$WEAKLINK"  # add the libraries that your Python clients and workloads import
      - name: Install your program
        run: |
          python -m venv "$RUNNER_TEMP/program"  # apart from Weaklink's dependencies
          source "$RUNNER_TEMP/program/bin/activate"
          echo "$VIRTUAL_ENV/bin" >>"$GITHUB_PATH"
          if [ -f requirements.txt ]; then pip install -r requirements.txt; fi
      - name: Restore previous results
        uses: actions/cache/restore@v5
        with:
          path: results
          key: weaklink-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: weaklink-
      - name: Restore the kernel of the driver vm
        if: contains(env.WEAKLINK_ARGS, '--driver vm')
        uses: actions/cache/restore@v5
        with:
          path: ~/.cache/weaklink/kernels
          key: kernel-${{ github.run_id }}-${{ github.run_attempt }}-${{ matrix.shard }}
          restore-keys: kernel-
      - name: Build the kernel, unless this version of Weaklink has it
        if: contains(env.WEAKLINK_ARGS, '--driver vm')
        run: |
          sudo apt-get install --yes flex bison bc
          weaklink doctor --build-kernel
      - name: Save the kernel for the next run
        if: contains(env.WEAKLINK_ARGS, '--driver vm')
        uses: actions/cache/save@v5
        with:
          path: ~/.cache/weaklink/kernels
          key: kernel-${{ github.run_id }}-${{ github.run_attempt }}-${{ matrix.shard }}
      - name: Search for bugs
        timeout-minutes: 100  # if the search hangs, this leaves time to publish its results
        run: weaklink ${{ env.WEAKLINK_ARGS }} --shard ${{ matrix.shard }}/${{ strategy.job-total }}
      - name: Select the results to upload
        if: ${{ !cancelled() }}
        run: weaklink export upload/shard-${{ matrix.shard }}
      - name: Upload the shard's results
        if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v6
        with:
          name: shard-${{ matrix.shard }}
          path: upload
          overwrite: true  # when the job is run again
          retention-days: 3  # the time in which you can re-run the failed jobs
  report:
    needs: search
    if: ${{ !cancelled() }}
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write  # for --upload-images
      issues: write    # for --issues
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/setup-python@v6
        with: {python-version: "3.12"}
      - name: Restore previous results
        uses: actions/cache/restore@v5
        with:
          path: results
          key: weaklink-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: weaklink-
      - name: Install Weaklink
        run: pip install "$WEAKLINK"
      - uses: actions/download-artifact@v7
        with: {pattern: shard-*, path: jobs, merge-multiple: true}
      - name: Merge the results
        if: ${{ !cancelled() }}
        run: weaklink merge jobs/shard-* --job-result "search=${{ needs.search.result }}"
      - name: Publish the summary
        if: ${{ !cancelled() }}
        run: weaklink github --upload-images  # add --issues to file an issue for each failure
        env: {GITHUB_TOKEN: "${{ github.token }}"}
      - name: Save the results for the next run
        if: ${{ !cancelled() }}
        uses: actions/cache/save@v5
        with:
          path: results
          key: weaklink-${{ github.run_id }}-${{ github.run_attempt }}
      - name: Upload the results
        if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v6
        with:
          name: results-${{ github.run_attempt }}
          path: results
          retention-days: 7
