# README.md describes each mode.
programs: [go]
build: [go, build, -o, gostore, .]
mode_key: system.command.2
broken:
  d01-commit-without-quorum: {plan: set}
  d02-heartbeat-overcommits: {plan: register}
  d03-reply-by-index: {plan: set}
  d04-snapshot-never-resent: {plan: register}
  d05-vote-not-saved: {plan: set}
  d06-longest-log-wins: {plan: set}
  d07-unconfirmed-read: {plan: register}
  d08-new-leader-reads-early: {plan: register}
  d09-follower-reads-early: {plan: register}
  d10-follower-syncs-late: {plan: set}
  d11-snapshot-not-synced: {plan: set}
  d12-torn-tail-kept: {plan: set}
  d13-snapshot-merged: {plan: register}
  d14-snapshot-omits-locks: {plan: lock}
  d15-retry-with-new-id: {plan: queue}
  d16-timeout-is-failure: {plan: counter}
  d17-request-ids-reused: {plan: counter}
  d18-cas-not-atomic: {plan: cas-register}
  d19-transfer-in-two-steps: {plan: bank}
  d20-unlock-ignores-token: {plan: lock}
correct:
  plain: {plan: cas-register}
  v1-writes-at-leader-only: {plan: cas-register}
  v2-patient-elections: {plan: set}
  v3-load-shedding: {plan: queue}
  v4-batched-writes: {plan: bank}
  v5-term-limits: {plan: lock}
  v6-deferred-writes: {plan: counter}
