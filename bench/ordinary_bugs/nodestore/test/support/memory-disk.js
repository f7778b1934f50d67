'use strict';

/** A disk in memory, which knows what has been synced. It outlives the processes that use it. */
class MemoryDisk {
  constructor() {
    this.files = new Map(); // Name -> {data, synced}.
    this.syncedFiles = new Map();
    this.syncMs = 2;
  }

  /** Drops what was not synced, except for the first `survivors(n)` of a file's n unsynced bytes. */
  losePower(survivors = () => 0) {
    this.files = new Map(this.syncedFiles);
    for (const file of this.files.values()) {
      const unsynced = file.data.startsWith(file.synced) ? file.data.slice(file.synced.length) : '';
      file.data = file.synced += unsynced.slice(0, survivors(unsynced.length));
    }
  }

  /** The interface of src/disk.js for one process, whose `sleep` never returns once it has died. */
  mount(sleep) {
    const step = (action, duration = () => 0.2) => async (...args) => {
      await sleep(duration());
      return action(...args);
    };
    const file = (name) => this.files.get(name);
    return {
      list: step(() => [...this.files.keys()]),
      read: step((name) => Buffer.from(file(name).data)),
      create: step((name) => this.files.set(name, { data: '', synced: '' })),
      append: step((name, text) => (file(name).data += text)),
      truncate: step((name, length) => (file(name).data = file(name).data.slice(0, length))),
      sync: step((name) => (file(name).synced = file(name).data), () => this.syncMs),
      syncDirectory: step(() => (this.syncedFiles = new Map(this.files)), () => this.syncMs),
      rename: step((from, to) => this.files.set(to, file(from)).delete(from)),
      remove: step((name) => this.files.delete(name)),
    };
  }
}

module.exports = { MemoryDisk };
