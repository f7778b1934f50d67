'use strict';

const ACCOUNTS = 8;

const text = () => true;
const integer = (word) => /^-?\d{1,9}$/.test(word);
const positive = (word) => integer(word) && Number(word) > 0;
const account = (word) => /^\d$/.test(word) && Number(word) < ACCOUNTS;

// The commands that clients may send, with a test for each argument.
const READS = { GET: [text], SMEMBERS: [text], COUNT: [text], BALANCES: [] };
const UPDATES = {
  SET: [text, text],
  CAS: [text, text, text],
  DEL: [text],
  SADD: [text, text],
  SREM: [text, text],
  INCRBY: [text, integer],
  RPUSH: [text, text],
  LPOP: [text],
  ACQUIRE: [text, text, positive],
  RELEASE: [text, text],
  TRANSFER: [account, account, positive],
};

function isRead([name]) {
  return Object.hasOwn(READS, name);
}

/** Returns `{command}` or `{error}`. */
function parseCommand([word, ...args]) {
  const name = word.toUpperCase();
  const tests = READS[name] ?? UPDATES[name];
  if (!tests) return { error: 'ERR unknown command' };
  if (args.length !== tests.length || !tests.every((test, i) => test(args[i]))) {
    return { error: `ERR wrong arguments for ${name}` };
  }
  return { command: [name, ...args] };
}

module.exports = { ACCOUNTS, isRead, parseCommand };
