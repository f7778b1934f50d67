'use strict';

const { ACCOUNTS } = require('./commands');

const OPENING_BALANCE = 100;

class Refusal extends Error {}

// Upper-case operations are the clients' commands. Only defective modes log the others on their own.
const OPERATIONS = {
  GET: (m, key) => m.registers.get(key) ?? null,
  SET(m, key, value) {
    m.registers.set(key, value);
    return 'OK';
  },
  CAS: (m, key, old, value) => (m.registers.get(key) === old ? OPERATIONS.swap(m, key, value) : 0),
  DEL: (m, key) => Number(m.registers.delete(key)),

  SMEMBERS: (m, key) => [...(m.sets.get(key) ?? [])],
  SADD(m, key, element) {
    const set = m.sets.get(key) ?? new Set();
    const added = !set.has(element);
    m.sets.set(key, set.add(element));
    return Number(added);
  },
  SREM: (m, key, element) => Number(m.sets.get(key)?.delete(element) ?? false),

  COUNT: (m, key) => m.counters.get(key) ?? 0,
  INCRBY(m, key, amount) {
    const count = OPERATIONS.COUNT(m, key) + Number(amount);
    if (!Number.isSafeInteger(count)) throw new Refusal('ERR the counter would overflow');
    m.counters.set(key, count);
    return count;
  },

  RPUSH(m, key, value) {
    if (!m.queues.has(key)) m.queues.set(key, []);
    return m.queues.get(key).push(value);
  },
  LPOP(m, key) {
    const queue = m.queues.get(key);
    if (queue?.length === 1) m.queues.delete(key);
    return queue?.shift() ?? null;
  },

  ACQUIRE(m, key, holder, lease) {
    if (m.locks.has(key)) return null;
    m.lastToken += m.mode('v6-generous-locks') ? 1000 + (m.lastToken % 997) : 1;
    m.locks.set(key, { holder, token: m.lastToken, lease: Number(lease) });
    return m.lastToken;
  },
  RELEASE(m, key, token) {
    if (m.locks.get(key)?.token !== Number(token)) throw new Refusal('NOTHELD the token does not hold the lock');
    return OPERATIONS.evict(m, key);
  },

  BALANCES: (m) => [...m.balances],
  TRANSFER(m, from, to, amount) {
    OPERATIONS.debit(m, from, amount);
    return OPERATIONS.credit(m, to, amount);
  },

  swap(m, key, value) {
    m.registers.set(key, value);
    return 1;
  },
  deliver(m, key, value) {
    OPERATIONS.LPOP(m, key);
    return value;
  },
  evict: (m, key) => Number(m.locks.delete(key)),
  debit(m, account, amount) {
    if (m.balances[account] < Number(amount)) throw new Refusal('FUNDS the balance is too low');
    m.balances[account] -= Number(amount);
    return 'OK';
  },
  credit(m, account, amount) {
    m.balances[account] += Number(amount);
    return 'OK';
  },
};

/** The replicated data, and the results that make retried requests take effect only once. */
class Machine {
  constructor(mode) {
    this.mode = mode;
    this.registers = new Map();
    this.sets = new Map();
    this.counters = new Map();
    this.queues = new Map();
    this.locks = new Map();
    this.lastToken = 0;
    this.balances = Array(ACCOUNTS).fill(OPENING_BALANCE);
    this.sessions = new Map(); // Gateway -> {floor, results}.
  }

  /** Returns `{value}` or `{error}`. */
  run([name, ...args]) {
    try {
      return { value: OPERATIONS[name](this, ...args) };
    } catch (error) {
      if (error instanceof Refusal) return { error: error.message };
      throw error;
    }
  }

  /**
   * Applies a log entry. Its `floor` is the oldest request that its gateway still waits for.
   * Older results are forgotten, and older requests are skipped and have no result.
   */
  apply({ origin, seq, floor, command }) {
    if (origin === undefined) return this.run(command);
    if (!this.sessions.has(origin)) this.sessions.set(origin, { floor: 0, results: {} });
    const session = this.sessions.get(origin);
    session.floor = Math.max(session.floor, floor);
    for (const old of Object.keys(session.results)) {
      if (Number(old) < session.floor) delete session.results[old];
    }
    if (seq < session.floor) return null;
    return (session.results[seq] ??= this.run(command));
  }

  /** The result shares objects with the machine, so it must be serialized at once. */
  snapshot() {
    return {
      registers: [...this.registers],
      sets: [...this.sets].map(([key, set]) => [key, [...set]]),
      counters: [...this.counters],
      queues: [...this.queues],
      locks: [...this.locks],
      lastToken: this.lastToken,
      balances: this.balances,
      sessions: [...this.sessions],
    };
  }

  restore(state) {
    if (!this.mode('d13-snapshot-merged')) this.registers.clear();
    for (const [key, value] of state.registers) this.registers.set(key, value);
    this.sets = new Map(state.sets.map(([key, elements]) => [key, new Set(elements)]));
    this.counters = new Map(state.counters);
    this.queues = new Map(state.queues);
    this.locks = new Map(state.locks);
    this.lastToken = state.lastToken;
    this.balances = state.balances;
    this.sessions = new Map(state.sessions);
  }
}

module.exports = { Machine };
