'use strict';

const { Gateway } = require('./gateway');
const { Replica } = require('./replica');

/**
 * One server, apart from its sockets, files and clock, which come from `env`:
 * `{id, members, mode, disk, send, now, random, say, stop}`.
 */
class Node {
  static TICK_MS = 100;

  constructor(env) {
    this.env = env;
    this.replica = new Replica(env, () => this.gateway.dispatchAll());
    this.gateway = new Gateway(env, this.replica);
  }

  recover() {
    return this.replica.recover();
  }

  tick() {
    this.replica.tick();
    this.gateway.tick();
  }

  receive(from, message) {
    if (message.type === 'request') {
      const { origin, seq } = message.request;
      this.replica.primary?.submit(message.request, (result) => {
        this.env.send(from, { type: 'reply', origin, seq, result });
      });
    } else if (message.type === 'reply') {
      this.gateway.onReply(message);
    } else {
      this.replica.receive(from, message);
    }
  }

  /** Resolves to `{value}`, to `{error}` if the command had no effect, or to `{unknown: true}`. */
  execute(words) {
    return this.gateway.execute(words);
  }

  status() {
    const { primary, status, view, commit } = this.replica;
    return { node: this.env.id, role: primary ? 'primary' : 'backup', status, view, commit };
  }
}

module.exports = { Node };
