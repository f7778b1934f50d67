name: ci
on: [push, pull_request]
jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with: {python-version: "3.11"}
      - run: make check
      - run: make docs
      - run: bash .ci/run
      - if: failure()
        uses: actions/upload-artifact@v4
        with: {name: results, path: results/}
