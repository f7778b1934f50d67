'use strict';

const { createHash } = require('node:crypto');

const SNAPSHOT = 'snapshot';
const NEW_SNAPSHOT = 'snapshot.new';
const CHECKSUM_LENGTH = 16;

function checksum(data) {
  return createHash('sha256').update(data).digest('hex').slice(0, CHECKSUM_LENGTH);
}

function encode(record) {
  const json = JSON.stringify(record);
  return `${checksum(json)} ${json}\n`;
}

/** Returns the records before the first damaged one, and the number of bytes that they take. */
function decode(buffer) {
  const records = [];
  let length = 0;
  for (let end; (end = buffer.indexOf('\n', length)) !== -1; length = end + 1) {
    const json = buffer.subarray(length + CHECKSUM_LENGTH + 1, end);
    if (buffer.toString('latin1', length, length + CHECKSUM_LENGTH) !== checksum(json)) break;
    records.push(JSON.parse(json));
  }
  return { records, length };
}

/**
 * A snapshot, and a write-ahead log of the changes since. Each snapshot starts a new generation,
 * with a log file of its own. Writes reach the disk in order, and neighbours share one sync.
 * After a disk error, the contents of the files are uncertain, so the process stops.
 */
class Storage {
  constructor(env) {
    this.env = env;
    this.disk = env.disk;
    this.generation = 0;
    this.jobs = []; // The first is in progress.
  }

  get wal() {
    return `wal-${this.generation}`;
  }

  async open() {
    const { disk } = this;
    const files = await disk.list();
    let snapshot = null;
    if (files.includes(SNAPSHOT)) {
      [snapshot] = decode(await disk.read(SNAPSHOT)).records;
      if (!snapshot) throw new Error('the snapshot is damaged');
      this.generation = snapshot.generation;
    }
    if (!files.includes(this.wal)) await disk.create(this.wal);
    const { records, length } = decode(await disk.read(this.wal));
    if (!this.env.mode('d11-torn-tail-kept')) await disk.truncate(this.wal, length);

    // The previous process may have died before it synced what was just read.
    await disk.sync(this.wal);
    await disk.syncDirectory();
    for (const file of files) {
      if (file === NEW_SNAPSHOT || (file.startsWith('wal-') && file !== this.wal)) await disk.remove(file);
    }
    return { snapshot, records };
  }

  append(record) {
    const waiting = this.jobs.length > 1 ? this.jobs.at(-1) : null;
    if (waiting?.lines) waiting.lines.push(encode(record));
    else this.enqueue({ lines: [encode(record)] });
  }

  /** The snapshot must cover every record that was appended before it. */
  checkpoint(snapshot) {
    const queued = this.jobs.findLast((job) => job.snapshot);
    const generation = (queued ?? this).generation + 1;
    this.enqueue({ generation, snapshot: encode({ ...snapshot, generation }) });
  }

  whenDurable(callback) {
    if (this.jobs.length === 0) callback();
    else this.jobs.at(-1).callbacks.push(callback);
  }

  enqueue(job) {
    this.jobs.push({ ...job, callbacks: [] });
    if (this.jobs.length === 1) this.runNext();
  }

  runNext() {
    const [job] = this.jobs;
    const work = job.lines ? this.writeRecords(job) : this.writeSnapshot(job);
    work.then(() => {
      this.jobs.shift();
      if (this.jobs.length > 0) this.runNext();
      for (const callback of job.callbacks) callback();
    }).catch(this.env.stop);
  }

  async writeRecords({ lines }) {
    await this.disk.append(this.wal, lines.join(''));
    await this.disk.sync(this.wal);
  }

  async writeSnapshot({ generation, snapshot }) {
    const { disk, wal: oldWal } = this;
    await disk.create(NEW_SNAPSHOT);
    await disk.append(NEW_SNAPSHOT, snapshot);
    if (!this.env.mode('d10-snapshot-not-synced')) await disk.sync(NEW_SNAPSHOT);
    await disk.rename(NEW_SNAPSHOT, SNAPSHOT);
    this.generation = generation;
    await disk.create(this.wal);
    await disk.syncDirectory();
    await disk.remove(oldWal);
  }
}

module.exports = { Storage };
