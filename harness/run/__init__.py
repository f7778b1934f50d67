"""Execute one run of a plan. Start with `run_plan`.

- `driving` executes the workload and the faults, while `log_monitor` reads the nodes' logs.
- `build_identity` finds the commit, and computes the digest of the programs.
- `summary` turns the verdicts into the run's result.
- `saving` keeps or discards the run's directory, and writes its report. `saved_report` writes
  that report again.
- `failure_replay` repeats a failed simulated run at once, unless recording it has done that. `harm`
  continues one past a violated rule.
- `series` decides how a test with episodes continues after a failed run, and `table_follower` keeps
  its table up to date meanwhile.
- `smoke` performs each operation once, without faults.
- `node_main` and `guest_main` are the entry points of a live node and of a guest. They build the
  system again in a process that a driver has started.

A simulated run with a violation is repeated in a simulator that tracks each message, to save the
recording that its page draws (`sim_recording`). A run without a violation is recorded only on
request, around one operation. `weaklink report` then simulates the saved plan again, and keeps the
recording only if the history is the same. A saved plan is untrusted, so `is_safe_to_simulate`
admits only bundled components.
"""
