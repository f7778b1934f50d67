'use strict';

const TIMEOUT_MS = 700;
const MAX_BACKOFF = 6;
const VOTE_LIFETIME_MS = 300;

/**
 * Replaces a primary that has gone quiet.
 *
 * A replica that suspects the primary votes to leave the view. A vote promises nothing, so one
 * isolated replica cannot disturb the others. On a majority of votes, replicas enter the next view
 * and report their logs. That view's primary adopts the best log of a majority, and leads.
 */
class ViewChange {
  constructor(replica) {
    this.replica = replica;
    this.env = replica.env;
    this.deadline = -Infinity;
    this.attempts = 0;
    this.votes = new Map(); // Replica -> when its last vote arrived.
    this.reports = new Map(); // Replica -> {logView, op, commit}.
    this.source = null; // The replica whose log the new primary has chosen.
  }

  begin() {
    this.attempts = Math.min(this.attempts + 1, MAX_BACKOFF);
    this.deadline = this.env.now() + TIMEOUT_MS * this.attempts;
    if (this.env.mode('d06-view-change-never-expires')) this.deadline = Infinity;
    this.votes.clear();
    this.reports.clear();
    this.source = null;
    this.report();
  }

  end() {
    this.attempts = 0;
  }

  heardFromPrimary() {
    this.deadline = this.env.now() + TIMEOUT_MS;
  }

  suspects() {
    return !this.replica.primary && this.env.now() > this.deadline;
  }

  tick() {
    if (this.replica.status === 'view-change') this.report();
    if (this.suspects()) {
      this.replica.broadcast({ type: 'start-view-change' });
      this.onVote(this.env.id);
    }
  }

  onVote(from) {
    const now = this.env.now();
    this.votes.set(from, now);
    const recent = [...this.votes.values()].filter((time) => now - time <= VOTE_LIFETIME_MS);
    if (recent.length >= this.replica.quorum) this.replica.enterView(this.replica.view + 1);
  }

  /** The report goes to everyone, since it also tells the others about the new view. */
  report() {
    const { replica } = this;
    replica.whenDurable(() => {
      if (replica.status !== 'view-change') return;
      const report = { logView: replica.logView, op: replica.log.last, commit: replica.commit };
      replica.broadcast({ type: 'do-view-change', ...report });
      this.onReport(this.env.id, report);
    });
  }

  onReport(from, report) {
    const { replica, env, reports } = this;
    if (replica.status !== 'view-change' || replica.primaryId !== env.id) return;
    reports.set(from, report);
    if (reports.size < replica.quorum || !reports.has(env.id)) return;

    this.source ??= [...reports.keys()].reduce(
      (best, id) => (this.isBetter(reports.get(id), reports.get(best)) ? id : best),
      env.id,
    );
    if (this.source !== env.id) return replica.fetchState(this.source);
    replica.lead(Math.max(...[...reports.values()].map(({ commit }) => commit)));
  }

  isBetter(a, b) {
    if (this.env.mode('d05-longest-log-wins')) return a.op > b.op;
    return a.logView === b.logView ? a.op > b.op : a.logView > b.logView;
  }

  awaitsLogOf(id) {
    return this.replica.status === 'view-change' && this.source === id;
  }
}

module.exports = { ViewChange };
