# Weaklink, every night. Save this as .github/workflows/weaklink.yml, and change the two lines of `env`.
name: Weaklink
on:
  schedule: [{cron: "17 3 * * *"}]
  workflow_dispatch:  # a button that runs it now
env:
  WEAKLINK: git+https://github.com/OWNER/weaklink  # where you cloned Weaklink from
  HUNT: fuzz plans/store.yaml --max-time 30m      # your plans, and for how long
permissions:
  contents: write  # for --upload-images
  issues: write    # for --issues
concurrency: weaklink  # each night builds on the one before
jobs:
  night:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with: {persist-credentials: false}
      - uses: actions/setup-python@v5
        with: {python-version: "3.12"}
      - name: Install Weaklink and your program
        run: |
          pip install "$WEAKLINK"
          if [ -f requirements.txt ]; then pip install -r requirements.txt; fi
      - name: Let nodes have networks of their own
        run: sudo sysctl --ignore --write kernel.apparmor_restrict_unprivileged_userns=0
      - name: Fetch the results of earlier nights
        uses: actions/cache/restore@v4
        with:
          path: results
          key: weaklink-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: weaklink-
      - name: Hunt
        run: weaklink ${{ env.HUNT }}
      - name: Tell what was found
        if: ${{ !cancelled() }}
        run: weaklink github --upload-images  # add --issues to have them filed
        env: {GITHUB_TOKEN: "${{ github.token }}"}
      - name: Keep the results for the next night
        if: ${{ !cancelled() }}
        uses: actions/cache/save@v4
        with:
          path: results
          key: weaklink-${{ github.run_id }}-${{ github.run_attempt }}
      - name: Offer the results for download
        if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v4
        with:
          name: results-${{ github.run_attempt }}
          path: |
            results
            !results/current
            !results/latest
            !results/*/latest
            !results/*/*/*/data*
