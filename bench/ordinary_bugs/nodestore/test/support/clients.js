'use strict';

// Clients for each data type, with checks of what they observed. Each takes a cluster, and returns
// `step`, which performs one operation, and `finish`, which runs once the cluster is healthy.

const assert = require('node:assert/strict');
const { IDS } = require('./cluster');

const send = (c, command) => c.send(IDS[Math.floor(c.random() * IDS.length)], command);

async function insist(c, command) {
  for (let attempt = 0; attempt < 50; attempt++) {
    const result = await send(c, command);
    if ('value' in result) return result.value;
  }
  assert.fail(`${command} never succeeded`);
}

/** Compare-and-sets from n to n + 1: each has one winner, and no read goes back in time. */
function register(c) {
  let lowest = 0;
  let highest = 0;
  const won = new Set();
  const read = (floor, value) => {
    assert.ok(floor <= Number(value) && Number(value) <= highest, `read ${value}, not in ${floor}..${highest}`);
    lowest = Math.max(lowest, Number(value));
  };
  return {
    prepare: () => insist(c, 'SET k 0'),
    async step() {
      const old = lowest;
      if (c.random() < 0.5) {
        const result = await send(c, 'GET k');
        if ('value' in result) read(old, result.value);
        return;
      }
      highest = Math.max(highest, old + 1);
      if ((await send(c, `CAS k ${old} ${old + 1}`)).value !== 1) return;
      assert.ok(!won.has(old), `two winners from ${old}`);
      won.add(old);
      read(old, old + 1);
    },
    finish: async () => read(lowest, await insist(c, 'GET k')),
  };
}

function counter(c) {
  let acknowledged = 0;
  let possible = 0;
  const check = (floor, count) => assert.ok(floor <= count && count <= possible, `${count}, not in ${floor}..${possible}`);
  return {
    async step() {
      const floor = acknowledged;
      possible++;
      const result = await send(c, 'INCRBY c 1');
      if (result.error) possible--;
      if (!result.value) return;
      acknowledged++;
      check(floor + 1, result.value);
    },
    finish: async () => check(acknowledged, await insist(c, 'COUNT c')),
  };
}

function set(c) {
  const outcomes = new Map();
  let next = 0;
  return {
    async step() {
      const element = String(next++);
      outcomes.set(element, await send(c, `SADD s ${element}`));
    },
    async finish() {
      const elements = new Set(await insist(c, 'SMEMBERS s'));
      for (const [element, result] of outcomes) {
        if (!result.unknown) assert.equal(elements.has(element), !result.error, `element ${element}`);
      }
    },
  };
}

function queue(c) {
  const waiting = new Set();
  const taken = new Set();
  let next = 0;
  let unknownPops = 0;
  const pop = async () => {
    const result = await send(c, 'LPOP q');
    if (result.unknown) unknownPops++;
    if (result.value) {
      assert.ok(!taken.has(result.value), `${result.value} was delivered twice`);
      taken.add(result.value);
    }
    return result;
  };
  return {
    async step() {
      if (c.random() < 0.5) return pop();
      const value = String(next++);
      if ((await send(c, `RPUSH q ${value}`)).value) waiting.add(value);
    },
    async finish() {
      while ((await pop()).value !== null) await c.sleep(1);
      assert.ok([...waiting].filter((value) => !taken.has(value)).length <= unknownPops, 'values were lost');
    },
  };
}

function lock(c) {
  let current = { token: 0, until: 0 };
  return {
    async step() {
      const before = current;
      const until = c.now + 1000;
      const { value: token } = await send(c, 'ACQUIRE l client 1000');
      if (!token) return;
      assert.ok(token > before.token, 'a token went back');
      if (c.now >= until) return;
      assert.ok(c.now >= current.until, 'two holders');
      const mine = (current = { token, until });
      await c.sleep(c.random() * 1200);
      mine.until = 0;
      await send(c, `RELEASE l ${token}`);
    },
    async finish() {
      while (!(await insist(c, 'ACQUIRE l client 1000'))) await c.sleep(200);
    },
  };
}

function bank(c) {
  const account = () => Math.floor(c.random() * 8);
  const check = (balances) => assert.equal(balances.reduce((sum, balance) => sum + balance), 800);
  return {
    async step() {
      const { value } = await send(c, c.random() < 0.5 ? 'BALANCES' : `TRANSFER ${account()} ${account()} 30`);
      if (Array.isArray(value)) check(value);
    },
    finish: async () => check(await insist(c, 'BALANCES')),
  };
}

module.exports = { CLIENTS: [register, counter, set, queue, lock, bank] };
