'use strict';

const fs = require('node:fs/promises');
const path = require('node:path');

async function syncPath(name) {
  const handle = await fs.open(name, 'r');
  try {
    await handle.sync();
  } finally {
    await handle.close();
  }
}

/** The files of one directory. Calls must not overlap. */
class Disk {
  static async open(directory) {
    const absolute = path.resolve(directory);
    const firstCreated = await fs.mkdir(absolute, { recursive: true });
    for (let made = absolute; firstCreated && made.startsWith(firstCreated); made = path.dirname(made)) {
      await syncPath(path.dirname(made));
    }
    return new Disk(absolute);
  }

  constructor(directory) {
    this.directory = directory;
    this.handles = new Map();
  }

  pathOf(name) {
    return path.join(this.directory, name);
  }

  async handle(name) {
    if (!this.handles.has(name)) this.handles.set(name, await fs.open(this.pathOf(name), 'a'));
    return this.handles.get(name);
  }

  async close(name) {
    await this.handles.get(name)?.close();
    this.handles.delete(name);
  }

  list() {
    return fs.readdir(this.directory);
  }

  read(name) {
    return fs.readFile(this.pathOf(name));
  }

  create(name) {
    return this.truncate(name, 0);
  }

  async append(name, text) {
    await (await this.handle(name)).appendFile(text);
  }

  async truncate(name, length) {
    await (await this.handle(name)).truncate(length);
  }

  async sync(name) {
    await (await this.handle(name)).sync();
  }

  syncDirectory() {
    return syncPath(this.directory);
  }

  async rename(from, to) {
    await this.close(from);
    await fs.rename(this.pathOf(from), this.pathOf(to));
  }

  async remove(name) {
    await this.close(name);
    await fs.unlink(this.pathOf(name));
  }
}

module.exports = { Disk };
