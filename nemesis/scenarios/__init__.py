"""Scenarios: faults that are placed relative to each other, in multiples of the failover time.

A scenario is a function that adds faults to a `Timeline`, and takes its choices from a random
stream. `traits` has what it knows of the run, and `tolerated_faults` reads the system's
declarations.

- `recurring` repeats a few faults about as fast as the cluster recovers.
- `follow_ups` strikes again while the cluster reacts to a fault.
- `chains` strikes several times, and then relies on a node that it hit. `chain_steps` has the
  choices for each step.
- `random_faults` mixes faults with unrelated schedules. Optional packages add theirs through
  `fault_variation`.
- `conditions` has the faults that last: slow links, and one long fault at the end of a run.

Only live runs use the others, each as one episode.

- `single_faults` has brief faults, maintenance tasks, and crashes at file operations.
- `production` has stalls, bulk loads, slow disks and busy operators.
- `two_groups` strands the work that spans two shards or services.
- `damage` corrupts the files of a minority.
"""
