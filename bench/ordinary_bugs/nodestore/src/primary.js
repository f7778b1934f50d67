'use strict';

const { isRead } = require('./commands');
const { Leases } = require('./leases');

const SILENCE_MS = 1500;
const MAX_BACKLOG = 2000;
const BATCH_MS = 150;
const TENURE_MS = 4000;

/** What a replica does while it leads a view. Discarded when the view ends. */
class Primary {
  constructor(replica) {
    this.replica = replica;
    this.env = replica.env;
    this.startedAt = this.env.now();
    this.inherited = replica.log.last; // Earlier views may have acknowledged anything up to here.
    this.round = 0; // Numbers the broadcasts, so that a read can tell which answers came after it.
    this.progress = new Map(this.env.members.map((id) => [id, { op: 0, round: 0, heardAt: this.startedAt }]));
    this.reads = [];
    this.leases = new Leases(this.env, replica.machine, (command) => this.propose({ command }));
    this.batch = [];
    this.batchedAt = this.startedAt;
    this.seen = new Map();
  }

  start() {
    this.prepare([]);
    this.acknowledgeOwnLog();
  }

  tick() {
    const { env, replica } = this;
    if (env.mode('v3-rotating-primary') && env.now() - this.startedAt > TENURE_MS) {
      return replica.enterView(replica.view + 1);
    }
    if (env.mode('v1-reversed-batches') && env.now() - this.batchedAt >= BATCH_MS) {
      this.batchedAt = env.now();
      for (const run of this.batch.splice(0).reverse()) run();
    }
    this.prepare([]);
    this.advance();
    this.leases.expire();
  }

  /** Calls `reply` with the result, or never, in which case the gateway retries or gives up. */
  submit(request, reply) {
    const { replica } = this;
    if (replica.log.last - replica.commit > MAX_BACKLOG) return;
    const run = () => (isRead(request.command) ? this.read(request.command, reply) : this.update(request, reply));
    if (this.env.mode('v1-reversed-batches')) this.batch.push(run);
    else run();
  }

  /** A read waits until a majority has confirmed the view, and the inherited log is applied. */
  read(command, reply) {
    const { machine, commit } = this.replica;
    if (this.env.mode('d08-unconfirmed-reads') && commit >= this.inherited) return reply(machine.run(command));

    const early = this.env.mode('d09-read-before-catch-up') ? machine.run(command) : null;
    this.prepare([]);
    this.reads.push({ round: this.round, answer: () => reply(early ?? machine.run(command)) });
    if (this.reads.length > MAX_BACKLOG) this.reads.shift();
    this.advance();
  }

  update(request, reply) {
    const { mode } = this.env;
    const { machine } = this.replica;
    const [name, key, ...args] = request.command;

    if (mode('d17-cas-checked-early') && name === 'CAS' && machine.registers.get(key) === args[0]) {
      return this.propose({ ...request, command: ['swap', key, args[1]] }, reply);
    }
    if (mode('d18-peek-then-pop') && name === 'LPOP' && machine.queues.has(key)) {
      return this.propose({ ...request, command: ['deliver', key, machine.queues.get(key)[0]] }, reply);
    }
    if (mode('d14-retry-table-in-memory')) {
      const id = `${request.origin}/${request.seq}`;
      if (!this.seen.has(id)) {
        this.seen.set(id, new Promise((resolve) => this.propose({ command: request.command }, resolve)));
      }
      return this.seen.get(id).then(reply);
    }
    this.propose(request, reply);
  }

  propose(entry, reply) {
    const { replica } = this;
    replica.write(replica.log.last, [entry]);
    if (reply) replica.waiters.set(replica.log.last, reply);
    this.prepare([entry]);
    this.acknowledgeOwnLog();
  }

  /** Sends the newest entries of the log. Without any, this is a heartbeat. */
  prepare(entries) {
    const { replica } = this;
    Object.assign(this.progress.get(this.env.id), { round: ++this.round, heardAt: this.env.now() });
    replica.broadcast({
      type: 'prepare',
      after: replica.log.last - entries.length,
      entries,
      commit: replica.commit,
      round: this.round,
      // A primary that can send but hears nothing must not hold off a view change.
      abdicating: this.responsive().length < replica.quorum,
    });
  }

  acknowledgeOwnLog() {
    const op = this.replica.log.last;
    this.replica.whenDurable(() => this.onPrepareOk(this.env.id, { op, round: this.round }));
  }

  onPrepareOk(from, { op, round }) {
    const progress = this.progress.get(from);
    progress.op = Math.max(progress.op, op);
    progress.round = Math.max(progress.round, round);
    progress.heardAt = this.env.now();
    this.advance();
  }

  advance() {
    const { replica } = this;
    replica.commitThrough(this.reachedByMajority('op'));
    this.leases.observe();
    if (replica.commit < this.inherited) return;
    const confirmed = this.reachedByMajority('round');
    while (this.reads.length > 0 && this.reads[0].round <= confirmed) this.reads.shift().answer();
  }

  reachedByMajority(field) {
    const voters = this.env.mode('d01-shrinking-quorum') ? this.responsive() : [...this.progress.values()];
    const values = voters.map((progress) => progress[field]).sort((a, b) => b - a);
    return values[Math.floor(values.length / 2)] ?? 0;
  }

  responsive() {
    return [...this.progress.values()].filter(({ heardAt }) => this.env.now() - heardAt < SILENCE_MS);
  }
}

module.exports = { Primary };
