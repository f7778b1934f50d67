"""Facts derived from a history: outages, performance and state coverage.

`ledger` lists a history's requests once, each with its node, stage and outcome. Outages, limits,
thresholds and recovery times are queries on this ledger. `phases` assigns each request to a phase,
from which `performance` computes latency and throughput. `role_changes` reduces the nodes' reports
to one change for each failover or reconfiguration.
"""
