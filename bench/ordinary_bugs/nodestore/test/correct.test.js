'use strict';

// The plain server and the variants, under random faults. SEEDS sets the number of runs of each.

const assert = require('node:assert/strict');
const { test } = require('node:test');
const { MODES } = require('../src/modes');
const { CLIENTS } = require('./support/clients');
const { Cluster, IDS } = require('./support/cluster');

const SEEDS = Number(process.env.SEEDS ?? 2);

function injectFault(c) {
  const pick = (choices) => choices[Math.floor(c.random() * choices.length)];
  const id = pick([IDS.find((node) => c.leads(node)) ?? 'n1', pick(IDS)]);
  const someBytes = (unsynced) => Math.floor(c.random() * unsynced);
  pick([
    () => c.kill(id),
    () => c.losePower([id], someBytes),
    () => c.losePower(IDS, someBytes),
    () => c.pause(id, c.random() * 2500),
    () => c.isolate(id),
    () => c.cut(id, pick(IDS)),
    () => IDS.forEach((other) => c.cut(other, id)),
    () => (c.disks[id].syncMs = c.random() * 400),
    () => (c.latency = () => c.random() ** 8 * 1500),
  ])();
}

function repair(c) {
  c.heal();
  c.latency = () => 1;
  for (const id of IDS) {
    c.disks[id].syncMs = 2;
    if (!c.processes[id].alive) c.start(id);
  }
}

async function runWithFaults(mode, seed) {
  const c = await Cluster.start(mode, seed);
  const clients = CLIENTS.map((create) => create(c));
  await c.wait(Promise.all(clients.map((client) => client.prepare?.())));

  const end = c.now + 30_000;
  const work = async (client) => {
    while (c.now < end) {
      await client.step();
      await c.sleep(c.random() * 150);
    }
  };
  const disturb = async () => {
    while (c.now < end) {
      injectFault(c);
      await c.sleep(c.random() * 2000);
      if (c.random() < 0.4) continue;
      repair(c);
      await c.sleep(c.random() * 1500);
    }
    repair(c);
  };
  await c.wait(Promise.all([disturb(), ...clients.map(work), ...clients.map(work)]));
  await c.run(6000);
  await c.wait(Promise.all(clients.map((client) => client.finish())));
  assert.deepEqual(c.fatalErrors, []);
}

for (const mode of Object.keys(MODES).filter((name) => !name.startsWith('d'))) {
  test(`${mode} stays correct under random faults`, async () => {
    for (let seed = 1; seed <= SEEDS; seed++) {
      await runWithFaults(mode, seed).catch((cause) => {
        throw new Error(`seed ${seed}: ${cause.message}`, { cause });
      });
    }
  });
}
