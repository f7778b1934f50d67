programs: [cargo]
build: [cargo, build, --release, --offline, --quiet]
mode_key: system.command.2
broken:
  d01-forgotten-promise: {plan: register}
  d02-own-value-wins: {plan: set}
  d03-commit-ignores-ballot: {plan: set}
  d04-reply-by-slot: {plan: set}
  d05-unconfirmed-read: {plan: register}
  d06-read-before-recovery: {plan: register}
  d07-leaderless-read: {plan: register}
  d08-sync-on-timer: {plan: set}
  d09-torn-tail-kept: {plan: set}
  d10-unsynced-snapshot: {plan: set}
  d11-compaction-drops-tail: {plan: set}
  d12-snapshot-omits-results: {plan: counter}
  d13-promise-omits-snapshot: {plan: set}
  d14-snapshot-merged: {plan: register}
  d15-retry-with-new-id: {plan: counter}
  d16-timeout-says-failed: {plan: counter}
  d17-request-ids-reused: {plan: set}
  d18-cas-checked-early: {plan: cas-register}
  d19-token-counter-lost: {plan: lock}
  d20-split-transfer: {plan: bank}
correct:
  plain: {plan: cas-register}
  v1-logged-reads: {plan: register}
  v2-followers-refuse: {plan: bank}
  v3-rotating-leader: {plan: counter}
  v4-sparse-tokens: {plan: lock}
  v5-slow-group-commit: {plan: queue}
  v6-constant-snapshots: {plan: set}
