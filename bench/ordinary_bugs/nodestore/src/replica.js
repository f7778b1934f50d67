'use strict';

const { Log } = require('./log');
const { Machine } = require('./machine');
const { Primary } = require('./primary');
const { Storage } = require('./storage');
const { ViewChange } = require('./view-change');

const SNAPSHOT_EVERY = 100;
const KEPT_AFTER_SNAPSHOT = 20;
const FETCH_RETRY_MS = 300;

/**
 * A replica in Viewstamped Replication, with its state on disk.
 *
 * `view` is the highest view that it has entered; it ignores messages of lower views. `logView` is
 * the last view whose primary's log it has adopted, and its log is a prefix of that one. Memory
 * runs ahead of the disk, so each message that promises something waits for `storage.whenDurable`.
 */
class Replica {
  constructor(env, onPrimaryKnown) {
    this.env = env;
    this.onPrimaryKnown = onPrimaryKnown;
    this.peers = env.members.filter((member) => member !== env.id);
    this.quorum = Math.floor(env.members.length / 2) + 1;
    this.storage = new Storage(env);
    this.machine = new Machine(env.mode);
    this.viewChange = new ViewChange(this);
    this.log = new Log();
    // 'recovering', 'view-change' or 'normal'. A restarted replica never leads the view that it
    // wakes up in, because it may have sent operations that did not reach its own disk.
    this.status = 'recovering';
    this.view = 0;
    this.logView = 0;
    this.commit = 0;
    this.snapshotOp = 0;
    this.fetchedAt = -Infinity;
    this.primary = null; // Set while this replica leads.
    this.waiters = new Map(); // Operation number -> the function that takes its result.
  }

  async recover() {
    const { snapshot, records } = await this.storage.open();
    if (snapshot) {
      this.view = snapshot.view;
      this.logView = snapshot.logView;
      this.commit = this.snapshotOp = snapshot.commit;
      this.log = new Log(snapshot.commit, snapshot.entries);
      this.machine.restore(snapshot.state);
    }
    for (const record of records) {
      this.view = record.view;
      if (record.entries) {
        this.logView = record.view;
        this.log.replaceAfter(record.after, record.entries);
      }
    }
    this.env.say(`recovered view ${this.view}, snapshot ${this.commit}, log to ${this.log.last}`);
  }

  get primaryId() {
    const { members } = this.env;
    return members[(this.view + members.length - 1) % members.length];
  }

  get hasPrimary() {
    return this.status === 'normal' && !this.viewChange.suspects();
  }

  send(to, message) {
    this.env.send(to, { ...message, view: this.view });
  }

  broadcast(message) {
    for (const peer of this.peers) this.send(peer, message);
  }

  /** Calls back when all changes so far are on disk, unless the view has changed by then. */
  whenDurable(callback) {
    const { view } = this;
    this.storage.whenDurable(() => {
      if (this.view === view) callback();
    });
  }

  tick() {
    if (this.primary) this.primary.tick();
    else this.viewChange.tick();
  }

  receive(from, message) {
    if (message.view < this.view) return;
    if (message.view > this.view) this.enterView(message.view);
    switch (message.type) {
      case 'prepare': return this.onPrepare(message);
      case 'prepare-ok': return this.primary?.onPrepareOk(from, message);
      case 'start-view-change': return this.viewChange.onVote(from);
      case 'do-view-change': return this.viewChange.onReport(from, message);
      case 'get-state': return this.onGetState(from, message);
      case 'new-state': return this.onNewState(from, message);
    }
  }

  // Views

  enterView(view) {
    this.view = view;
    this.status = 'view-change';
    this.primary = null;
    this.fetchedAt = -Infinity;
    if (!this.env.mode('d07-waiters-outlive-view')) this.waiters.clear();
    this.storage.append({ view });
    this.env.say(`entering view ${view}`);
    this.viewChange.begin();
  }

  lead(commit) {
    this.write(this.log.last, []);
    this.commitThrough(commit);
    this.primary = new Primary(this);
    this.primary.start();
    this.becomeNormal();
  }

  becomeNormal() {
    if (this.status === 'normal') return;
    this.status = 'normal';
    this.viewChange.end();
    this.env.say(`${this.primaryId} is the primary of view ${this.view}`);
    this.onPrimaryKnown();
  }

  // Normal operation of a backup

  onPrepare({ after, entries, commit, round, abdicating }) {
    if (!abdicating) this.viewChange.heardFromPrimary();
    let gap = after > this.log.last;
    if (this.env.mode('d02-gap-in-log') && entries.length > 0) gap = false;
    if (gap || this.logView < this.view) return this.fetchState(this.primaryId);

    const fresh = entries.slice(Math.max(0, this.log.last - after));
    if (fresh.length > 0) this.write(this.log.last, fresh);
    this.follow(commit, round);
  }

  follow(commit, round) {
    const op = this.log.last;
    const acknowledge = () => this.send(this.primaryId, { type: 'prepare-ok', op, round });
    if (this.env.mode('d04-ack-before-sync')) acknowledge();
    else this.whenDurable(acknowledge);
    this.commitThrough(commit);
    this.becomeNormal();
  }

  // State transfer, to a backup from the primary, or to a new primary from the best log

  /** The last operation that is certainly the same in the log of the current view. */
  get trusted() {
    return this.env.mode('d03-stale-tail-kept') ? this.log.last : this.commit;
  }

  fetchState(source) {
    if (this.env.now() - this.fetchedAt < FETCH_RETRY_MS) return;
    this.fetchedAt = this.env.now();
    this.send(source, { type: 'get-state', after: this.trusted });
  }

  onGetState(from, request) {
    if (!this.primary && from !== this.primaryId) return;
    const compacted = request.after < this.log.base;
    const after = compacted ? this.commit : Math.min(request.after, this.log.last);
    this.send(from, {
      type: 'new-state',
      state: compacted ? this.machine.snapshot() : null,
      after,
      entries: this.log.after(after),
      commit: this.commit,
    });
  }

  onNewState(from, message) {
    if (from === this.primaryId) {
      const nothingNew = this.logView === this.view && message.after + message.entries.length <= this.log.last;
      if (nothingNew || this.adopt(message)) this.follow(message.commit, 0);
    } else if (this.viewChange.awaitsLogOf(from) && this.adopt(message)) {
      this.lead(message.commit);
    }
  }

  /** Replaces the uncommitted log and sets `logView`, in one atomic write. */
  adopt({ state, after, entries }) {
    if (state && after > this.commit) {
      this.machine.restore(state);
      this.log = new Log(after, entries);
      this.commit = after;
      this.logView = this.view;
      this.takeSnapshot();
      return true;
    }
    if (after > this.trusted) return false; // The answer to a request from before a restart.
    const keep = Math.max(after, this.commit);
    this.write(keep, entries.slice(keep - after));
    return true;
  }

  // The log and the state machine

  write(after, entries) {
    this.logView = this.view;
    this.log.replaceAfter(after, entries);
    this.storage.append({ view: this.view, after, entries });
  }

  commitThrough(op) {
    while (this.commit < Math.min(op, this.log.last)) {
      const current = ++this.commit;
      if (this.env.mode('d12-snapshot-off-by-one')) this.snapshotIfDue();
      const result = this.machine.apply(this.log.at(current));
      this.snapshotIfDue();
      const waiter = this.waiters.get(current);
      this.waiters.delete(current);
      if (waiter && result) waiter(result);
    }
  }

  snapshotIfDue() {
    if (this.commit - this.snapshotOp >= SNAPSHOT_EVERY) this.takeSnapshot();
  }

  takeSnapshot() {
    const { view, logView, commit } = this;
    this.storage.checkpoint({ view, logView, commit, state: this.machine.snapshot(), entries: this.log.after(commit) });
    this.snapshotOp = commit;
    this.log.discardThrough(commit - KEPT_AFTER_SNAPSHOT);
  }
}

module.exports = { Replica };
