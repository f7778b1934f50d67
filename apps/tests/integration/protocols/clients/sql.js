// Usage: sql.js URL STATEMENT... Prints the first column of each result, or the error.
const [url, ...statements] = process.argv.slice(2);

async function connectToPostgres() {
  const client = new (require("pg").Client)(url);
  await client.connect();
  return [client, async (text) => (await client.query({ text, queryMode: "extended" })).rows];
}

async function connectToMysql() {
  const client = await require("mysql2/promise").createConnection(url);
  return [client, async (sql) => (await client[sql === "begin" ? "query" : "execute"](sql))[0]];
}

(async () => {
  const [client, run] = await (url.startsWith("mysql") ? connectToMysql() : connectToPostgres());
  const results = [];
  for (const sql of statements) {
    try {
      results.push(Array.from(await run(sql), (row) => Object.values(row)[0]));
    } catch (error) {
      results.push(`${error.errno ?? error.code} ${error.sqlState ?? error.severity}`);
    }
  }
  console.log(JSON.stringify(results));
  await client.end();
})();
