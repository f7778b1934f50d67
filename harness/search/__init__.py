"""Searches: series of runs that look for failures, shrink them, or test a plan.

`chaos`, `fuzz`, `verify` and `shrink` are generators of typed events. They never print: the CLI
renders the events, and the Python API passes them to a callback. Closing a generator stops its
workers and saves its results.

The first three are each a `CaseSource`, which yields batches of runs and assesses their results.
One `Campaign` executes the runs, shrinks the failures, and records them in the failure database.
A `RunTask` tests a plan in a worker, on as many clusters as its episodes need.
`CampaignBudget` decides when to shrink, and accounts for the time.

`failed_visits` measures how often the visits of a failed test show their findings again, and
`verify_visits` repeats them with a later build.

A system declares the faults that it tolerates and its safe settings, and the fuzzer avoids no
combination of them. A database also declares its guarantees, from each of which `guarantee_plans`
makes a base plan.

Each run is passed the signatures that are accepted for its plan, with their episodes. The run marks
those checks before it chooses its signature, so a new violation next to an accepted one is saved,
reported and shrunk like any other. When the campaign ends, `CampaignAcceptances` compares the
accepted runs with what each entry has seen, and those of a failure that has clearly changed count
as failed.
`accept` writes the entries, and `accept_sampling` continues a short search for their sake.

For a simulated run, random_plans/strategies.py says how often `fuzz` draws from each scenario. A
live `fuzz` has a table of kinds of run (random_plans/run_kinds.py), which begins with the standard
test, and `run_scheduler` gives each kind its share of the time. Most of its runs are ordinary plans
with many episodes (random_plans/live_episodes.py).
"""
