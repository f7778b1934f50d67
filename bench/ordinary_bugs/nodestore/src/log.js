'use strict';

/** The operations that a replica holds in memory, numbered from `base + 1` to `last`. */
class Log {
  constructor(base = 0, entries = []) {
    this.base = base;
    this.entries = entries;
  }

  get last() {
    return this.base + this.entries.length;
  }

  at(op) {
    return this.entries[op - this.base - 1];
  }

  after(op) {
    return this.entries.slice(op - this.base);
  }

  /** Replaces everything after `op` with `entries`. */
  replaceAfter(op, entries) {
    this.entries.length = Math.min(this.entries.length, op - this.base);
    for (const entry of entries) this.entries.push(entry);
  }

  discardThrough(op) {
    if (op <= this.base) return;
    this.entries = this.after(op);
    this.base = op;
  }
}

module.exports = { Log };
