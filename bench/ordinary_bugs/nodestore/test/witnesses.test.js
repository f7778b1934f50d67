'use strict';

// A witness is a scenario that returns whether a client was harmed. It must return true with its
// defect, and false on the plain server.

const assert = require('node:assert/strict');
const { test } = require('node:test');
const { Cluster, IDS } = require('./support/cluster');

function witness(defect, harm, scenario) {
  test(`${defect}: ${harm}`, async () => {
    assert.equal(await scenario(await Cluster.start(defect)), true, 'no harm with the defect');
    const plain = await Cluster.start('plain');
    assert.equal(await scenario(plain), false, 'harm without the defect');
    assert.deepEqual(plain.fatalErrors, []);
  });
}

const succeeded = (result) => 'value' in result;

async function lacks(c, id, element) {
  return !(await c.ok(id, 'SMEMBERS s')).includes(element);
}

witness('d01-shrinking-quorum', 'an isolated primary acknowledges a write that is then lost', async (c) => {
  c.isolate('n1');
  await c.run(2000);
  const write = await c.call('n1', 'SET k 1');
  c.heal();
  await c.run(1000);
  return succeeded(write) && (await c.ok('n2', 'GET k')) !== '1';
});

witness('d02-gap-in-log', 'an element that a backup missed is lost when that backup leads', async (c) => {
  c.cut('n1', 'n2');
  await c.ok('n1', 'SADD s a');
  c.heal();
  await c.ok('n1', 'SADD s b');
  await c.run(500);
  c.kill('n1');
  await c.run(2000);
  return lacks(c, 'n2', 'a');
});

witness('d03-stale-tail-kept', "a deposed primary's write replaces an acknowledged one", async (c) => {
  c.isolate('n1');
  await c.call('n1', 'SET other 1');
  await c.ok('n2', 'SET k 1');
  c.heal();
  await c.run(1000);
  c.kill('n2');
  await c.until(() => c.leads('n3'));
  c.start('n2');
  await c.run(1000);
  c.kill('n3');
  await c.until(() => c.leads('n1'));
  return (await c.ok('n1', 'GET k')) !== '1';
});

witness('d04-ack-before-sync', 'a power failure loses an acknowledged element', async (c) => {
  for (const id of IDS) c.disks[id].syncMs = 20;
  await c.ok('n1', 'SADD s a');
  c.losePower(IDS);
  c.start(...IDS);
  await c.run(2000);
  return lacks(c, 'n1', 'a');
});

witness('d05-longest-log-wins', 'a long stale log erases an acknowledged element', async (c) => {
  c.isolate('n1');
  await c.wait(Promise.all(['x', 'y', 'z'].map((element) => c.send('n1', `SADD s ${element}`))));
  await c.ok('n2', 'SADD s a');
  c.kill('n2');
  c.heal();
  await c.run(3000);
  return lacks(c, 'n3', 'a');
});

witness('d06-view-change-never-expires', 'a healthy majority stays without a primary', async (c) => {
  c.kill('n1', 'n2');
  c.start('n1');
  await c.run(30_000);
  return !succeeded(await c.call('n3', 'SET k 1'));
});

witness('d07-waiters-outlive-view', "an add is acknowledged with another operation's result", async (c) => {
  c.isolate('n1');
  await c.run(1500);
  await c.ok('n2', 'SADD s a');
  const pending = c.send('n1', 'SADD s b');
  await c.run(10);
  c.heal();
  return succeeded(await c.wait(pending)) && lacks(c, 'n2', 'b');
});

witness('d08-unconfirmed-reads', 'a deposed primary returns an overwritten value', async (c) => {
  await c.ok('n1', 'SET k 1');
  c.isolate('n1');
  await c.run(1500);
  await c.ok('n2', 'SET k 2');
  return (await c.call('n1', 'GET k')).value === '1';
});

witness('d09-read-before-catch-up', 'a new primary returns an overwritten value', async (c) => {
  await c.ok('n1', 'SET k 1');
  await c.ok('n1', 'SET k 2');
  c.kill('n1');
  return (await c.ok('n2', 'GET k')) !== '2';
});

witness('d10-snapshot-not-synced', 'no node can start after a power failure', async (c) => {
  await c.repeat(110, 'n1', 'SADD s a');
  c.losePower(IDS);
  c.start(...IDS);
  await c.run(3000);
  return !succeeded(await c.call('n1', 'SMEMBERS s'));
});

witness('d11-torn-tail-kept', 'what was written after a torn record is lost at the next start', async (c) => {
  for (const id of IDS) c.disks[id].syncMs = 20;
  c.send('n1', 'SADD s torn');
  await c.run(10);
  c.losePower(IDS, (unsynced) => unsynced >> 1);
  c.start(...IDS);
  await c.run(2000);
  await c.ok('n1', 'SADD s a');
  c.kill(...IDS);
  c.start(...IDS);
  await c.run(2000);
  return lacks(c, 'n1', 'a');
});

witness('d12-snapshot-off-by-one', 'a restart loses an increment', async (c) => {
  await c.repeat(110, 'n1', 'INCRBY c 1');
  c.kill(...IDS);
  c.start(...IDS);
  await c.run(2000);
  return (await c.ok('n1', 'COUNT c')) !== 110;
});

witness('d13-snapshot-merged', 'a deleted key comes back', async (c) => {
  await c.ok('n1', 'SET k 1');
  await c.run(300);
  c.isolate('n2');
  await c.ok('n1', 'DEL k');
  await c.repeat(110, 'n1', 'SET other 1');
  c.heal();
  await c.run(1000);
  c.kill('n1');
  await c.run(2000);
  return (await c.ok('n2', 'GET k')) !== null;
});

witness('d14-retry-table-in-memory', 'an increment that is retried across a failover counts twice', async (c) => {
  const pending = c.send('n3', 'INCRBY c 1');
  await c.run(3); // The backups have the entry, but the primary has not replied.
  c.kill('n1');
  await c.wait(pending);
  return (await c.ok('n3', 'COUNT c')) > 1;
});

witness('d15-timeout-as-failure', 'a write that was reported as failed takes effect', async (c) => {
  for (const id of IDS) c.disks[id].syncMs = 2000;
  const write = await c.call('n1', 'SET k 1');
  for (const id of IDS) c.disks[id].syncMs = 2;
  await c.run(5000);
  return 'error' in write && (await c.ok('n1', 'GET k')) === '1';
});

witness('d16-request-ids-reused', 'an add after a restart is taken for a retry, and lost', async (c) => {
  await c.ok('n3', 'SADD s a');
  c.kill('n3');
  c.start('n3');
  await c.run(1000);
  await c.ok('n3', 'SADD s b');
  return lacks(c, 'n1', 'b');
});

witness('d17-cas-checked-early', 'two compare-and-sets from the same value both succeed', async (c) => {
  await c.ok('n1', 'SET k 1');
  const results = await c.wait(Promise.all([c.send('n2', 'CAS k 1 2'), c.send('n3', 'CAS k 1 3')]));
  return results.every(({ value }) => value === 1);
});

witness('d18-peek-then-pop', 'two consumers get the same value', async (c) => {
  await c.ok('n1', 'RPUSH q a');
  await c.ok('n1', 'RPUSH q b');
  const results = await c.wait(Promise.all([c.send('n2', 'LPOP q'), c.send('n3', 'LPOP q')]));
  return results.every(({ value }) => value === 'a');
});

witness('d19-lease-timer-not-cancelled', 'a lock gets a second holder during a lease', async (c) => {
  await c.ok('n1', `RELEASE l ${await c.ok('n1', 'ACQUIRE l first 2000')}`);
  await c.run(1800);
  assert.ok(await c.ok('n2', 'ACQUIRE l second 2000'));
  await c.run(500);
  return (await c.ok('n3', 'ACQUIRE l third 2000')) !== null;
});

witness('d20-transfer-in-two-steps', 'a crash during a transfer destroys money', async (c) => {
  c.send('n3', 'TRANSFER 0 1 5');
  await c.run(3);
  c.kill('n3');
  await c.run(1000);
  return (await c.ok('n1', 'BALANCES')).reduce((sum, balance) => sum + balance) !== 800;
});
