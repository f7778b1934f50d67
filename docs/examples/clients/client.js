// A client in JavaScript (Node.js 18 or newer).
// It reads one JSON operation per line from stdin, and writes one JSON result per line to stdout.
const lines = require("readline").createInterface({ input: process.stdin });

async function invoke(op) {
  const url = `http://${op.address}/kv/${op.key}`;
  const request = op.f === "write" ? { method: "PUT", body: JSON.stringify({ value: op.value }) } : {};
  try {
    const reply = await fetch(url, { ...request, signal: AbortSignal.timeout(1000) });
    const value = reply.ok ? (await reply.json()).value : null;
    if (reply.ok || reply.status === 404) {
      return { type: "ok", value: op.f === "read" ? value : op.value };
    }
    return { type: "info", error: reply.status };
  } catch (error) {
    const refused = error.cause && error.cause.code === "ECONNREFUSED"; // nothing was sent
    return { type: refused ? "fail" : "info", error: String(error) };
  }
}

(async () => {
  for await (const line of lines) {
    const op = JSON.parse(line);
    console.log(JSON.stringify({ id: op.id, ...(await invoke(op)) }));
  }
})();
