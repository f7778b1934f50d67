'use strict';

const assert = require('node:assert/strict');
const { setImmediate: settle } = require('node:timers/promises');
const { selectMode } = require('../../src/modes');
const { Node } = require('../../src/node');
const { MemoryDisk } = require('./memory-disk');

const IDS = ['n1', 'n2', 'n3'];

function seededRandom(seed) {
  let state = Math.imul(seed, 0x9e3779b1) || 1;
  return () => {
    state ^= state << 13;
    state ^= state >>> 17;
    state ^= state << 5;
    return (state >>> 0) / 2 ** 32;
  };
}

/** Three real nodes, on a simulated clock, network and disks, so that a scenario is repeatable. */
class Cluster {
  /** Returns a cluster that n1 leads. The next primaries are n2 and then n3. */
  static async start(mode, seed = 1) {
    const cluster = new Cluster(mode, seed);
    cluster.start(...IDS);
    await cluster.run(500);
    assert.ok(cluster.leads('n1'));
    return cluster;
  }

  constructor(mode, seed) {
    this.mode = selectMode(mode);
    this.random = seededRandom(seed);
    this.now = 0;
    this.events = [];
    this.disks = Object.fromEntries(IDS.map((id) => [id, new MemoryDisk()]));
    this.processes = {};
    this.cuts = new Set();
    this.latency = () => 1;
    this.fatalErrors = [];
  }

  // Time

  schedule(delay, action) {
    const time = this.now + delay;
    this.events.splice(this.events.findLastIndex((event) => event.time <= time) + 1, 0, { time, action });
  }

  sleep(duration) {
    return new Promise((resolve) => this.schedule(duration, resolve));
  }

  async until(condition) {
    const limit = this.now + 120_000;
    await settle();
    while (!condition()) {
      assert.ok(this.now < limit && this.events.length > 0, 'the scenario is stuck');
      const { time, action } = this.events.shift();
      this.now = time;
      action();
      await settle();
    }
  }

  async wait(promise) {
    let done = false;
    const watched = promise.finally(() => (done = true));
    watched.catch(() => {});
    await this.until(() => done);
    return watched;
  }

  run(duration) {
    return this.wait(this.sleep(duration));
  }

  // Processes

  start(...ids) {
    for (const id of ids) this.spawn(id);
  }

  spawn(id) {
    const child = { alive: true, ready: false, pausedUntil: 0, connections: new Set() };
    const stop = (error) => {
      this.fatalErrors.push(`${id}: ${error.message}`);
      this.kill(id);
    };
    child.later = (delay, action) => this.schedule(delay, () => {
      if (!child.alive) return;
      if (this.now < child.pausedUntil) child.later(child.pausedUntil - this.now + 0.01, action);
      else action();
    });
    child.node = new Node({
      id,
      members: IDS,
      mode: this.mode,
      disk: this.disks[id].mount((duration) => new Promise((resolve) => child.later(duration, resolve))),
      send: (to, message) => this.transmit(id, to, JSON.stringify(message)),
      now: () => this.now,
      random: this.random,
      say: () => {},
      stop,
    });
    const tick = () => {
      child.node.tick();
      child.later(Node.TICK_MS, tick);
    };
    child.node.recover().then(() => {
      child.ready = true;
      child.later(Node.TICK_MS, tick);
    }, stop);
    this.processes[id] = child;
  }

  kill(...ids) {
    for (const id of ids) {
      const child = this.processes[id];
      child.alive = child.ready = false;
      for (const resolve of child.connections) resolve({ unknown: true });
    }
  }

  losePower(ids, survivors) {
    this.kill(...ids);
    for (const id of ids) this.disks[id].losePower(survivors);
  }

  pause(id, duration) {
    this.processes[id].pausedUntil = this.now + duration;
  }

  leads(id) {
    const { ready, node } = this.processes[id];
    return ready && node.status().role === 'primary';
  }

  // The network

  transmit(from, to, json) {
    const receiver = this.processes[to];
    if (!receiver.ready || this.cuts.has(`${from}>${to}`)) return;
    receiver.later(this.latency(), () => receiver.node.receive(from, JSON.parse(json)));
  }

  cut(from, to) {
    this.cuts.add(`${from}>${to}`);
  }

  isolate(id) {
    for (const other of IDS) {
      this.cut(id, other);
      this.cut(other, id);
    }
  }

  heal() {
    this.cuts.clear();
  }

  // Clients

  /** Sends a command, such as 'SET k 1', without letting time pass. */
  send(id, command) {
    const child = this.processes[id];
    if (!child.ready) return Promise.resolve({ error: 'connection refused' });
    return new Promise((resolve) => {
      child.connections.add(resolve);
      child.later(0, () => child.node.execute(command.split(' ')).then((result) => {
        child.connections.delete(resolve);
        resolve(result);
      }));
    });
  }

  call(id, command) {
    return this.wait(this.send(id, command));
  }

  /** Runs a command that must succeed, and returns its value. */
  async ok(id, command) {
    const result = await this.call(id, command);
    assert.ok('value' in result, `${command} on ${id}: ${JSON.stringify(result)}`);
    return result.value;
  }

  async repeat(count, id, command) {
    for (let i = 0; i < count; i++) await this.ok(id, command);
  }
}

module.exports = { Cluster, IDS };
