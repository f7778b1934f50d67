#!/usr/bin/env node
// A grow-only set: each node periodically sends all its elements to its peers.
// Seeded bug: nodes never send their elements.

const lines = require("readline").createInterface({ input: process.stdin });
const buggy = process.argv.includes("wrong");
const elements = new Set();
let nodeId = "";
let peers = [];

function send(dest, body) {
  process.stdout.write(JSON.stringify({ src: nodeId, dest, body }) + "\n");
}

const handlers = {
  init(body) {
    nodeId = body.node_id;
    peers = body.node_ids.filter((node) => node !== nodeId);
    return {};
  },
  add(body) {
    elements.add(body.element);
    return {};
  },
  read() {
    return { value: [...elements] };
  },
  merge(body) {
    body.elements.forEach((element) => elements.add(element));
  },
};

lines.on("line", (line) => {
  const { src, body } = JSON.parse(line);
  const response = handlers[body.type](body);
  if (response) send(src, { type: `${body.type}_ok`, in_reply_to: body.msg_id, ...response });
});
lines.on("close", () => process.exit());

setInterval(() => {
  if (!buggy) peers.forEach((peer) => send(peer, { type: "merge", elements: [...elements] }));
}, 200);
