// Send two mails through a pool of one connection, and print their outcomes: `smtp.js PORT`.
const nodemailer = require("nodemailer");

async function main() {
  const port = Number(process.argv[2]);
  const transport = nodemailer.createTransport({ host: "127.0.0.1", port, name: "client", pool: true, maxConnections: 1 });
  const outcomes = [];
  for (const to of ["first@example.com", "second@example.com"]) {
    const sent = transport.sendMail({ from: "shop@example.com", to, text: "a\n.\nDATA\n" });
    outcomes.push(await sent.then(() => "sent", error => [error.code, error.command, error.responseCode]));
  }
  transport.close();
  console.log(JSON.stringify(outcomes));
}

main();
