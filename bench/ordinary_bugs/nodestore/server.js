'use strict';

const { parseArgs } = require('node:util');
const { serveClients } = require('./src/clients');
const { Disk } = require('./src/disk');
const { selectMode } = require('./src/modes');
const { Node } = require('./src/node');
const { Transport } = require('./src/transport');

const USAGE = `usage: node server.js --id NAME --listen HOST:PORT --peer-listen HOST:PORT
                      --peers NAME=HOST:PORT,... --data DIRECTORY [--mode NAME,...]`;

function parseAddress(text) {
  const match = /^(.+):(\d+)$/.exec(text);
  if (!match) throw new Error(`'${text}' is not HOST:PORT`);
  return { host: match[1], port: Number(match[2]) };
}

function parseOptions() {
  const required = ['id', 'listen', 'peer-listen', 'data'];
  const names = [...required, 'peers', 'mode'];
  const { values } = parseArgs({ options: Object.fromEntries(names.map((name) => [name, { type: 'string' }])) });
  for (const name of required) {
    if (!values[name]) throw new Error(`--${name} is missing\n${USAGE}`);
  }
  const peers = (values.peers ?? '').split(',').filter(Boolean).map((peer) => peer.split('='));
  return {
    id: values.id,
    listen: parseAddress(values.listen),
    peerListen: parseAddress(values['peer-listen']),
    peers: new Map(peers.map(([name, address]) => [name, parseAddress(address)])),
    data: values.data,
    mode: selectMode(values.mode ?? 'plain'),
  };
}

function say(text) {
  console.log(`${new Date().toISOString()} ${text}`);
}

function stop(error) {
  say(`fatal: ${error.message}`);
  process.exit(1);
}

async function main() {
  const { id, listen, peerListen, peers, data, mode } = parseOptions();
  const transport = new Transport(id, peers);
  const node = new Node({
    id,
    members: [id, ...peers.keys()].sort(),
    mode,
    disk: await Disk.open(data),
    send: (to, message) => transport.send(to, message),
    now: () => performance.now(),
    random: Math.random,
    say,
    stop,
  });
  await node.recover();
  transport.start(peerListen, (from, message) => node.receive(from, message));
  serveClients(listen, node);
  setInterval(() => node.tick(), Node.TICK_MS);
  process.on('SIGTERM', () => process.exit(0));
  say(`${id} is listening on ${listen.host}:${listen.port}`);
}

main().catch(stop);
