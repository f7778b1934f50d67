"""Episodes: faults that lead from a healthy cluster back to a healthy cluster.

An episode is the consecutive entries of a plan's `nemesis` that have the same `episode`. It runs
once for each of its targets. Each such *visit* injects the faults in order, holds them until the
other nodes have served updates, and heals them. If the faults have schedules instead, these start
over in each visit.

- `visits` lists a plan's visits.
- `pacing` performs one. It is composed of `waits`, and of those in `outages` for a failover.
- `observer` learns from the clients' results when to continue, and `effects` from the files.
- `node_choice` stands in for the roles of a system that reports none.
- `load` decides which clients send requests meanwhile, and `no_fault` is the entry `none`.
- `capacity` chooses a load that the system can carry.
- `schedules` runs the faults that have schedules.
- `standard` has the episodes that `nemesis: standard` stands for.

`harness/build/episode_stage.py` adds what follows each visit: the service check, the
reads of earlier writes, and the comparison of the replicas.
"""
