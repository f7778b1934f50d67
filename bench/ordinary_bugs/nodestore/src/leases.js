'use strict';

const GRACE_MS = 1000;

/**
 * Expires locks on the primary. A lease is timed on the monotonic clock from when this primary
 * first sees the lock held, so a failover can lengthen a lease but never shorten it.
 */
class Leases {
  constructor(env, machine, propose) {
    this.env = env;
    this.machine = machine;
    this.propose = propose;
    this.timers = new Map(); // Token -> {key, deadline, fired}.
  }

  observe() {
    const { env, machine, timers } = this;
    const grace = env.mode('v6-generous-locks') ? GRACE_MS : 0;
    for (const [key, { token, lease }] of machine.locks) {
      if (!timers.has(token)) timers.set(token, { key, deadline: env.now() + lease + grace, fired: false });
    }
    for (const [token, { key, fired }] of timers) {
      if (env.mode('d19-lease-timer-not-cancelled') && !fired) continue;
      if (machine.locks.get(key)?.token !== token) timers.delete(token);
    }
  }

  expire() {
    for (const [token, timer] of this.timers) {
      if (timer.fired || this.env.now() < timer.deadline) continue;
      timer.fired = true;
      if (this.env.mode('d19-lease-timer-not-cancelled')) this.propose(['evict', timer.key]);
      else this.propose(['RELEASE', timer.key, String(token)]);
    }
  }
}

module.exports = { Leases };
