'use strict';

// Every mode, with the workload that uses the data type that it affects. README.md describes them.
const MODES = {
  plain: 'cas-register',
  'd01-shrinking-quorum': 'register',
  'd02-gap-in-log': 'set',
  'd03-stale-tail-kept': 'register',
  'd04-ack-before-sync': 'set',
  'd05-longest-log-wins': 'set',
  'd06-view-change-never-expires': 'register',
  'd07-waiters-outlive-view': 'set',
  'd08-unconfirmed-reads': 'register',
  'd09-read-before-catch-up': 'register',
  'd10-snapshot-not-synced': 'set',
  'd11-torn-tail-kept': 'set',
  'd12-snapshot-off-by-one': 'counter',
  'd13-snapshot-merged': 'register',
  'd14-retry-table-in-memory': 'counter',
  'd15-timeout-as-failure': 'register',
  'd16-request-ids-reused': 'set',
  'd17-cas-checked-early': 'cas-register',
  'd18-peek-then-pop': 'queue',
  'd19-lease-timer-not-cancelled': 'lock',
  'd20-transfer-in-two-steps': 'bank',
  'v1-reversed-batches': 'cas-register',
  'v2-read-only-backups': 'register',
  'v3-rotating-primary': 'queue',
  'v4-load-shedding': 'counter',
  'v5-hangs-up': 'set',
  'v6-generous-locks': 'lock',
};

/**
 * Returns a function that tells whether the mode that it is asked about is selected.
 * `text` has names that are separated by commas. `d01` stands for the name that begins with it.
 */
function selectMode(text) {
  const check = (name) => {
    if (!Object.hasOwn(MODES, name)) throw new Error(`unknown mode '${name}'`);
    return name;
  };
  const expand = (name) => Object.keys(MODES).find((known) => known.split('-')[0] === name) ?? name;
  const selected = new Set(text.split(',').map(expand).map(check));
  return (name) => selected.has(check(name));
}

module.exports = { MODES, selectMode };
