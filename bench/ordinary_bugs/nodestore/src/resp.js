'use strict';

// The Redis protocol. Strings hold one byte in each character (latin1), so values are binary-safe.

/**
 * Parses an array of bulk strings, or an inline command, at the start of `input`.
 * Returns `{words, rest}`, or null if the request is incomplete. Throws if it is malformed.
 */
function parseRequest(input) {
  let position = 0;
  const nextLine = () => {
    const end = input.indexOf('\r\n', position);
    if (end === -1) return null;
    const line = input.slice(position, end);
    position = end + 2;
    return line;
  };
  const lengthIn = (line, pattern) => {
    if (!pattern.test(line)) throw new Error('malformed request');
    return Number(line.slice(1));
  };

  const first = nextLine();
  if (first === null) return null;
  if (!first.startsWith('*')) return { words: first.split(' ').filter(Boolean), rest: input.slice(position) };

  const words = [];
  for (let count = lengthIn(first, /^\*\d+$/); count > 0; count--) {
    const header = nextLine();
    if (header === null) return null;
    const end = position + lengthIn(header, /^\$\d+$/);
    if (input.length < end + 2) return null;
    words.push(input.slice(position, end));
    position = end + 2;
  }
  return { words, rest: input.slice(position) };
}

function encodeValue(value) {
  if (value === null) return '$-1\r\n';
  if (typeof value === 'number') return `:${value}\r\n`;
  if (Array.isArray(value)) return `*${value.length}\r\n${value.map(encodeValue).join('')}`;
  return `$${value.length}\r\n${value}\r\n`;
}

function encodeResult({ value, error }) {
  return error ? `-${error}\r\n` : encodeValue(value);
}

module.exports = { parseRequest, encodeResult };
