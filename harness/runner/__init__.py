"""Build, validate and run one test plan.

`run` has the steps of a run, with `driving` and `saving`. The packages next to it are:

- `plans`: find, load and describe plans.
- `building`: validate a plan, and construct its components.
- `executors`: execute runs in other processes, or on a Dask cluster.
- `monitoring`: watch operations and logs during a run.
- `checking`: check a history, and summarize the verdicts.
- `reproduction`: record and replay a failure.
- `publishing`: merge the results of jobs, write the index and JUnit XML, and report to GitHub.
- `doctor`: determine what a host supports.
"""
