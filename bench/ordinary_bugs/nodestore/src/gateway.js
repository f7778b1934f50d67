'use strict';

const { randomUUID } = require('node:crypto');
const { isRead, parseCommand } = require('./commands');

const DEADLINE_MS = 1500;
const RESEND_MS = 400;
const UNKNOWN = { unknown: true };

/** Takes the commands of this node's clients to the primary, and retries them across failovers. */
class Gateway {
  constructor(env, replica) {
    this.env = env;
    this.replica = replica;
    // Sequence numbers start again in each process, so each process needs a name of its own.
    this.origin = env.mode('d16-request-ids-reused') ? env.id : `${env.id}-${randomUUID()}`;
    this.seq = 0;
    this.pending = new Map(); // In the order of their sequence numbers.
  }

  async execute(words) {
    const { mode, random } = this.env;
    const { command, error } = parseCommand(words);
    if (error) return { error };

    if (mode('v2-read-only-backups') && !isRead(command) && !this.replica.primary) {
      return { error: 'READONLY this node is not the primary' };
    }
    if (mode('v4-load-shedding') && random() < 0.25) return { error: 'BUSY try again later' };
    if (mode('d20-transfer-in-two-steps') && command[0] === 'TRANSFER') return this.transferInSteps(command);

    const result = await this.request(command);
    if (mode('v5-hangs-up') && !isRead(command) && random() < 0.1) return UNKNOWN;
    return result;
  }

  async transferInSteps([, from, to, amount]) {
    const debit = await this.request(['debit', from, amount]);
    if (!debit.value) return debit;
    const credit = await this.request(['credit', to, amount]);
    return credit.value ? credit : UNKNOWN;
  }

  request(command) {
    return new Promise((resolve) => {
      const call = { seq: ++this.seq, command, resolve, deadline: this.env.now() + DEADLINE_MS, sent: null };
      this.pending.set(call.seq, call);
      this.dispatch(call);
    });
  }

  dispatch(call) {
    const { env, origin, replica } = this;
    if (!replica.hasPrimary) return;
    if (call.sent?.view === replica.view && (replica.primary || env.now() - call.sent.at < RESEND_MS)) return;
    call.sent = { view: replica.view, at: env.now() };

    const [floor] = this.pending.keys();
    const request = { origin, seq: call.seq, floor, command: call.command };
    if (replica.primary) replica.primary.submit(request, (result) => this.finish(call.seq, result));
    else env.send(replica.primaryId, { type: 'request', request });
  }

  dispatchAll() {
    for (const call of this.pending.values()) this.dispatch(call);
  }

  tick() {
    for (const call of this.pending.values()) {
      if (this.env.now() >= call.deadline) this.finish(call.seq, this.timeoutOf(call));
    }
    this.dispatchAll();
  }

  /** An update that has left the gateway may still commit, so it must not be reported as failed. */
  timeoutOf(call) {
    if (!call.sent) return { error: 'TRYAGAIN there is no primary' };
    if (isRead(call.command) || this.env.mode('d15-timeout-as-failure')) {
      return { error: 'TRYAGAIN the primary did not answer' };
    }
    return UNKNOWN;
  }

  onReply({ origin, seq, result }) {
    if (origin === this.origin) this.finish(seq, result);
  }

  finish(seq, result) {
    this.pending.get(seq)?.resolve(result);
    this.pending.delete(seq);
  }
}

module.exports = { Gateway };
