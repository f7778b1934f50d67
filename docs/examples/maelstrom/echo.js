#!/usr/bin/env node
// An echo server. Seeded bug: it converts the text to uppercase.

const lines = require("readline").createInterface({ input: process.stdin });
const buggy = process.argv.includes("wrong");

lines.on("line", (line) => {
  const { src, dest, body } = JSON.parse(line);
  const response = { type: `${body.type}_ok`, in_reply_to: body.msg_id };
  if (body.type === "echo") response.echo = buggy ? body.echo.toUpperCase() : body.echo;
  process.stdout.write(JSON.stringify({ src: dest, dest: src, body: response }) + "\n");
});
