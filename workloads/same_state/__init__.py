"""The workload `same-state`, which needs no model: replicas agree, and episodes change nothing.

- `workload` has the options, and assembles the workload.
- `listed_cases` draws cases from the requests in a plan.
- `rounds` surrounds each episode with a trial, and finds the causes of its differences.
- `trials` sends cases, waits until the system is quiet, and compares its dumps.
- `entries` splits the dumps by case.
- `shrinking` chooses the smaller cases to try.
"""
