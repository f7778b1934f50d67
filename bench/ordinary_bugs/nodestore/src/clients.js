'use strict';

const net = require('node:net');
const { encodeResult, parseRequest } = require('./resp');

const MAX_REQUEST = 1 << 20;

/**
 * Serves RESP. An error reply always means that the command had no effect. RESP has no reply for
 * an unknown outcome, so the server closes the connection instead.
 */
function serveClients(address, node) {
  net.createServer({ noDelay: true }, (socket) => {
    socket.on('error', () => {});
    converse(socket, node).catch(() => {}).finally(() => socket.destroy());
  }).listen(address);
}

async function converse(socket, node) {
  const write = (text) => new Promise((resolve) => socket.write(text, 'latin1', resolve));
  let input = '';
  for await (const chunk of socket.setEncoding('latin1')) {
    input += chunk;
    for (let request; (request = parseRequest(input)); input = request.rest) {
      const { words } = request;
      if (words.length === 0) continue;
      if (/^GET \/status HTTP\/1\.[01]\r\n/.test(input)) return write(statusPage(node));
      const result = words[0].toUpperCase() === 'PING' ? { value: 'PONG' } : await node.execute(words);
      if (result.unknown) return;
      await write(encodeResult(result));
    }
    if (input.length > MAX_REQUEST) return;
  }
}

/** For monitoring, the same port answers the HTTP request `GET /status`. */
function statusPage(node) {
  const body = JSON.stringify(node.status());
  const headers = ['Content-Type: application/json', `Content-Length: ${body.length}`, 'Connection: close'];
  return ['HTTP/1.1 200 OK', ...headers, '', body].join('\r\n');
}

module.exports = { serveClients };
