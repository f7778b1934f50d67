programs: [go]
build: [go, build, -o, zabstore, .]
mode_key: system.command.2
broken:
  d01-minority-commit: {plan: set}
  d02-no-truncation: {plan: counter}
  d03-diff-skips-pending: {plan: set}
  d04-vote-by-epoch: {plan: set}
  d05-leader-drops-tail: {plan: set}
  d06-unconfirmed-read: {plan: register}
  d07-shared-barrier: {plan: set}
  d08-timer-fsync: {plan: set}
  d09-snapshot-no-fsync: {plan: set}
  d10-snapshot-label: {plan: bank}
  d11-snapshot-merge: {plan: register}
  d12-snapshot-omits-locks: {plan: lock}
  d13-resend-applied-twice: {plan: counter}
  d14-timeout-as-refusal: {plan: queue}
  d15-request-id-reuse: {plan: set}
  d16-replay-uncommitted: {plan: queue}
  d17-sync-once: {plan: register}
  d18-early-compare: {plan: cas-register}
  d19-split-transfer: {plan: bank}
  d20-release-any-token: {plan: lock}
correct:
  plain: {plan: cas-register}
  v1-logged-reads: {plan: register}
  v2-eager-snapshots: {plan: bank}
  v3-rotating-leader: {plan: lock}
  v4-newest-first: {plan: queue}
  v5-timed-batches: {plan: set}
  v6-withheld-answers: {plan: counter}
