// Usage: http.js http|http2 PORT SIZE PATH... Prints the status and Retry-After of each POST.
const { once } = require("node:events");
const http2 = require("node:http2");

const [protocol, port, size, ...paths] = process.argv.slice(2);
const origin = `http://127.0.0.1:${port}`;
const body = Buffer.alloc(+size);
const session = protocol === "http2" ? http2.connect(origin) : null;

async function post(path) {
  if (session) {
    const stream = session.request({ ":method": "POST", ":path": path }).end(body).resume();
    const [[headers]] = await Promise.all([once(stream, "response"), once(stream, "close")]);
    return [headers[":status"], headers["retry-after"]];
  }
  const response = await fetch(origin + path, { method: "POST", body });
  await response.text();
  return [response.status, response.headers.get("retry-after")];
}

(async () => {
  const results = [];
  for (const path of paths) results.push(await post(path));
  console.log(JSON.stringify(results));
  session?.close();
})();
