'use strict';

const net = require('node:net');

const CHECK_MS = 200;
const SILENCE_MS = 3000;
const MAX_BUFFERED = 16 << 20;

/**
 * Carries messages between nodes, as lines of JSON, on one connection for each direction.
 * Messages may be lost. An empty line is a ping, which the receiver echoes, so that a sender
 * notices a dead connection without waiting for TCP.
 */
class Transport {
  constructor(id, peers) {
    this.id = id;
    this.links = new Map([...peers].map(([name, address]) => [name, { address, socket: null, heardAt: 0 }]));
  }

  start(address, deliver) {
    net.createServer({ noDelay: true }, (socket) => this.accept(socket, deliver)).listen(address);
    const checkAll = () => this.links.forEach((link) => this.check(link));
    checkAll();
    setInterval(checkAll, CHECK_MS);
  }

  send(to, message) {
    const { socket } = this.links.get(to);
    if (socket?.readyState !== 'open' || socket.writableLength > MAX_BUFFERED) return;
    socket.write(`${JSON.stringify({ from: this.id, message })}\n`);
  }

  check(link) {
    if (performance.now() - link.heardAt > SILENCE_MS) link.socket?.destroy();
    if (link.socket?.readyState === 'open') link.socket.write('\n');
    if (link.socket && !link.socket.destroyed) return;

    link.heardAt = performance.now();
    link.socket = net.connect({ ...link.address, noDelay: true });
    link.socket.on('data', () => (link.heardAt = performance.now()));
    link.socket.on('error', () => {}); // The next check reconnects.
  }

  accept(socket, deliver) {
    let partial = '';
    socket.setEncoding('utf8');
    socket.setTimeout(3 * SILENCE_MS, () => socket.destroy());
    socket.on('error', () => {});
    socket.on('data', (chunk) => {
      const lines = (partial + chunk).split('\n');
      partial = lines.pop();
      if (lines.includes('')) socket.write('\n');
      for (const line of lines.filter(Boolean)) {
        const envelope = parse(line);
        if (!this.links.has(envelope?.from)) return socket.destroy();
        deliver(envelope.from, envelope.message);
      }
    });
  }
}

function parse(line) {
  try {
    return JSON.parse(line);
  } catch {
    return null;
  }
}

module.exports = { Transport };
