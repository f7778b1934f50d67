// Usage: grpc.js PORT SIZE METHOD... Prints the status and the number of replies of each call.
const grpc = require("@grpc/grpc-js");

const [port, size, ...methods] = process.argv.slice(2);
const client = new grpc.Client(`127.0.0.1:${port}`, grpc.credentials.createInsecure(), {
  "grpc.enable_http_proxy": 0,
});

function call(method) {
  return new Promise((resolve) => {
    const stream = client.makeBidiStreamRequest(method, Buffer.from, Buffer.from);
    let replies = 0;
    stream.on("data", () => (++replies < 2 ? stream.write(Buffer.alloc(+size)) : stream.end()));
    stream.on("error", () => {});
    stream.on("status", ({ code }) => resolve([grpc.status[code], replies]));
    stream.write(Buffer.alloc(+size));
  });
}

(async () => {
  const results = [];
  for (const method of methods) results.push(await call(method));
  console.log(JSON.stringify(results));
  client.close();
})();
