// Usage: node redis_client.js PORT COMMANDS. Sends one pipeline, and prints each reply or error.
const Redis = require("ioredis");

const client = new Redis(Number(process.argv[2]), "127.0.0.1", { enableReadyCheck: false });
const calls = JSON.parse(process.argv[3]).map((words) => client.call(...words).catch(String));
Promise.all(calls).then((results) => {
  console.log(JSON.stringify(results));
  client.disconnect();
});
