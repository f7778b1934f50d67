# README.md describes each mode.
programs: [node]
mode_key: system.command.13
broken:
  d01-shrinking-quorum: {plan: register}
  d02-gap-in-log: {plan: set}
  d03-stale-tail-kept: {plan: register}
  d04-ack-before-sync: {plan: set}
  d05-longest-log-wins: {plan: set}
  d06-view-change-never-expires: {plan: register}
  d07-waiters-outlive-view: {plan: set}
  d08-unconfirmed-reads: {plan: register}
  d09-read-before-catch-up: {plan: register}
  d10-snapshot-not-synced: {plan: set}
  d11-torn-tail-kept: {plan: set}
  d12-snapshot-off-by-one: {plan: counter}
  d13-snapshot-merged: {plan: register}
  d14-retry-table-in-memory: {plan: counter}
  d15-timeout-as-failure: {plan: register}
  d16-request-ids-reused: {plan: set}
  d17-cas-checked-early: {plan: cas-register}
  d18-peek-then-pop: {plan: queue}
  d19-lease-timer-not-cancelled: {plan: lock}
  d20-transfer-in-two-steps: {plan: bank}
correct:
  plain: {plan: cas-register}
  v1-reversed-batches: {plan: cas-register}
  v2-read-only-backups: {plan: register}
  v3-rotating-primary: {plan: queue}
  v4-load-shedding: {plan: counter}
  v5-hangs-up: {plan: set}
  v6-generous-locks: {plan: lock}
