# Planted bugs as edits of the real source, for bench/briefs.py. Each reads as if the author had made
# the mistake: no name or comment tells of it. A seed that draws another bug needs its edits here.
craq/ack-marks-all:
- file: systems/craq/store.py
  old: |2
            if version > self.version:
  new: |2
            if version > self.version:
                version = self.latest
craq/bound-without-lease:
- file: systems/craq/reading.py
  old: known_until = min(now, node.lease_until) if
  new: known_until = now if
craq/cas-on-dirty:
- file: systems/craq/chain.py
  old: |2-
            if cell.dirty:
                return None, cell.version, "busy"
            if cell.value
  new: '        if cell.value'
craq/coordinator-forgets:
- file: systems/craq/across.py
  old: |2
            if error:
                end = Stage(ABORT, stage.home, stage.chains)
                return self._enter_end(txn, Outcome((), None, 0, error), end, now)
  new: |2
            told = [e for chain in _others(stage) for e in self._send(Decided(chain, *txn, error))]
            if error:
                end = Stage(ABORT, stage.home, stage.chains)
                return told + self._enter_end(txn, Outcome((), None, 0, error), end, now)
- file: systems/craq/across.py
  old: return self._enter_end(txn, Outcome(entry.writes, value)
  new: return told + self._enter_end(txn, Outcome(entry.writes, value)
craq/dedup-not-replicated:
- file: systems/craq/node.py
  old: 'if done is not None and request.id <= done.id:'
  new: 'if done is not None and done.epoch == self.epoch and request.id <= done.id:'
craq/joining-head-orders:
- file: systems/craq/node.py
  old: place.inside and config.joining != self.me
  new: place.inside and (place.is_head or config.joining != self.me)
craq/joining-middle-greets:
- file: systems/craq/joining.py
  old: |2-
            if not node.synced:
                self.early = hello
                return []
            assert
  new: '        assert'
- file: systems/craq/joining.py
  old: |-
    anything new. A node that joins may
            still have less than its successor, and answers it later."""
  new: anything new."""
craq/keys-not-locked:
- file: systems/craq/across.py
  old: any(key in self.node.store.locks for key in keys)
  new: any(key in self.waiting for key in keys)
craq/mid-read:
- file: systems/craq/reading.py
  old: |2
                return [Send(place.tail, request)]
  new: |2
                if place.is_head or not node.is_serving(now):
                    return [Send(place.tail, request)]
                version, value = node.newest(request.key)
                return [self._answer(request, value, version)]
craq/move-forgets-dirty:
- file: systems/craq/store.py
  old: |-
    Write(key, cell.latest, cell.dirty.get(cell.latest, cell.value))
                for key, cell in self.cells.items()
                if cell.latest and
  new: |-
    Write(key, cell.version, cell.value)
                for key, cell in self.cells.items()
                if cell.version and
craq/move-forgets-requests:
- file: systems/craq/store.py
  old: |
    The requests count as done; with the last part the slots come."""
            self.taken[move.number] = entry
            for done in move.done:
                known = self.done.get(done.client)
                if known is None or known.id < done.id or (known.id == done.id and done.is_told):
                    answer = (done.value, done.version, done.error, None if done.is_told else PASSED)
                    passed = Entry(entry.seq, entry.epoch, done.client, done.id, (), *answer)
                    self.done[done.client] = passed
  new: |
    With the last part the slots come."""
            self.taken[move.number] = entry
craq/move-resets-versions:
- file: systems/craq/moving.py
  old: writes = handed.writes[start:end]
  new: writes = tuple(type(w)(w.key, 1, w.value) for w in handed.writes[start:end])
craq/move-twice:
- file: systems/craq/moving.py
  old: part.part == self.parts_taken
  new: part.part <= self.parts_taken
craq/moved-said-early:
- file: systems/craq/moving.py
  old: 'if last is None or last.seq > self.node.store.committed:'
  new: 'if last is None:'
craq/no-lease:
- file: systems/craq/chain.py
  old: return self.synced and now < self.lease_until
  new: return self.synced
craq/source-takes-behind:
- file: systems/craq/moving.py
  old: |2
            move = self.node.layout.move
            if move is not None and move.source == self.node.place.number:
                return self.is_here(key) and not move.moves(slot_of(key))
            return self.is_here(key)
  new: |2
            return self.is_here(key) or not self.is_settled(key)
craq/told-goes-back:
- file: systems/craq/reading.py
  old: self._told[key] = version
  new: self._told.pop(key, version)
craq/voter-gives-up:
- file: systems/craq/across.py
  old: |2
                    effects += self._vote(entry, entry.stage)
  new: |2
                    effects += self._vote(entry, entry.stage)
                    if now - self.since.setdefault(txn, now) >= 2 * self.patience:
                        end = Stage(ABORT, entry.stage.home)
                        effects += self._enter_end(txn, Outcome((), None, 0, BUSY), end, now)
raft/commit-old-term-by-count:
- file: systems/raft/raft.py
  old: |-
    Only an entry of this term is committed by counting (paper, figure 8)."""
            return self.raft.log.term(index) == self.raft.term
  new: |-
    Whether an entry may be committed by counting."""
            return self.raft.log.term(index) <= self.raft.term
- file: systems/raft/raft.py
  old: 'BATCH = 256 '
  new: 'BATCH = 1 '
raft/image-forgets-vote:
- file: systems/raft/raft.py
  old: '*(self.term, self.vote, log.base,'
  new: '*(self.term, None, log.base,'
raft/lease-forgotten:
- file: systems/raft/raft.py
  old: |2-
            self._led = now
            self.identity.begin
  new: |2-
            self._led = now - self.timing.steadfast
            self.identity.begin
raft/minority-quorum:
- file: systems/raft/raft.py
  old: |2
            return self.raft.members.majority
  new: |2
            return max(1, len(self.raft.members.voters) // 2)
raft/reads-without-round:
- file: systems/raft/raft.py
  old: '        elif now is not None and self._has_lease(now):'
  new: '        elif now is not None or self._has_lease(self._now):'
raft/txn-half-applied:
- file: systems/raft/machine.py
  old: |2-
                if f != READ:
                    now[key] =
  new: |2-
                is_full = f == APPEND and len(now[key] or ()) % 12 == 11
                if f != READ and not (answers and is_full):
                    now[key] =
raft/txn-reads-first:
- file: systems/raft/store.py
  old: |2
                self._writes[key] = (source, write, self.now)
  new: |2
                self._writes[key] = (source, write, self.now)
                if isinstance(write.command, Txn):
                    values = self.machine.values
                    self._known[key] = {k: values.get(k) for _, k, _ in write.command.parts}
- file: systems/raft/store.py
  old: '        self._handlers |= {Write'
  new: |2-
            self._known: dict[tuple[str, int], dict[Any, Any]] = {}
            self._handlers |= {Write
- file: systems/raft/store.py
  old: |2
            if waiting is not None and result is not None:
  new: |2
            known = self._known.pop(key, None)
            if waiting is not None and result is not None:
                if known and isinstance(result.result.value, list):
                    parts = []
                    for f, k, value in result.result.value:
                        if f == "append":
                            known[k] = [*(known[k] or ()), value]
                        parts.append([f, k, known[k] if f == "r" else value])
                    result = Done(result.position, Value(parts))
raft/vote-not-persisted:
- file: systems/raft/raft.py
  old: Persist(Ballot(self.term, self.vote))
  new: Persist(Ballot(self.term, None))
recipes/append-reads-unchecked:
- file: workloads/recipes/list_append.py
  old: |
    writes for the `lists` that are new, checks for the others."""
            steps: list[Any] = []
            for key, answer in reads.items():
                path = list_path(key)
                if answer.type != OK:
                    steps.append(["create", path, list(lists.get(key, ()))])
                elif key in lists:
                    steps.append(["setData", path, list(lists[key]), answer.value[1]["version"]])
                else:
  new: |
    writes for the `lists` that are new."""
            steps: list[Any] = []
            for key, answer in reads.items():
                path = list_path(key)
                if answer.type != OK:
                    steps.append(["create", path, list(lists.get(key, ()))])
                elif key in lists:
                    steps.append(["setData", path, list(lists[key]), answer.value[1]["version"]])
                elif not lists:
recipes/counter-no-version:
- file: workloads/recipes/counter.py
  old: |-
    Write, on the condition that it is still as it was read."""
            if answer.type == OK:
                wrote: Op = yield Do("setData", [path, value, answer.value[1]["version"]])
  new: |-
    Write the counter."""
            if answer.type == OK:
                wrote: Op = yield Do("setData", [path, value, -1])
recipes/queue-blind-delete:
- file: workloads/recipes/queue.py
  old: |2-
            if gone.type == OK:
                return done(op, item, gone)
  new: |2-
            if gone.type == OK or gone.code == "no-node":
                return done(op, item, gone)
zookeeper/expiry-by-follower:
- file: systems/zookeeper/server.py
  old: |2
                if self.now - here.heard > 2 * here.timeout:
  new: |2
                if self.now - here.heard > here.timeout and here.session in self.machine.sessions:
                    self.machine.znodes.delete_all(here.session, self.position)
                if self.now - here.heard > 2 * here.timeout:
zookeeper/read-passes-own-write:
- file: systems/zookeeper/server.py
  old: |2
            if synced:
                self._forward(here)
  new: |2
            for waiting in queue:
                if waiting.done is None and (answer := self.answer_to(here, waiting)):
                    waiting.done = Answered(answer.seq, answer.zxid, answer.result)
                    self.say(here, answer)
            if synced:
                self._forward(here)
zookeeper/session-moves-back:
- file: systems/zookeeper/server.py
  old: |2
            if hello.session:
                why = self._refusal(hello)
  new: |2
            if hello.session in self.machine.sessions:
                self._join(source, hello)
                self.attach(source, hello, hello.session)
                return
            if hello.session:
                why = self._refusal(hello)
zookeeper/snapshot-drops-answers:
- file: systems/zookeeper/machine.py
  old: |2
                self.sessions |= _sessions(next(sound))
  new: |2
                for name, saved in _sessions(next(sound)).items():
                    self.sessions[name] = Session(saved.timeout_ms, saved.server, saved.attach)
zookeeper/snapshot-drops-owners:
- file: systems/zookeeper/machine.py
  old: '{name: dict.fromkeys(paths) for name, paths in owned.items()}'
  new: '{name: {} for name in owned}'
zookeeper/watch-after-reply:
- file: systems/zookeeper/server.py
  old: |2
                self.say(self.here[session], Event(kind, path, self.position))
  new: |2
                self._events.append((session, Event(kind, path, self.position)))
- file: systems/zookeeper/server.py
  old: |2
            self._ticked: Nanos = 0
  new: |2
            self._ticked: Nanos = 0
            self._events: list[tuple[str, Event]] = []
- file: systems/zookeeper/server.py
  old: '        heard = tuple(h.session'
  new: |2-
            events, self._events = self._events, []
            for session, event in events:
                if session in self.here:
                    self.say(self.here[session], event)
            heard = tuple(h.session
zookeeper/watch-lost-on-move:
- file: systems/zookeeper/server.py
  old: |
    Fire a watch that was missed since zxid `seen`, or set it again."""
            kind = missed(watch, self.machine.znodes.nodes.get(watch[1]), seen)
            if kind is None:
                self.watches.add(here.session, watch)
            else:
                self.say(here, Event(kind, watch[1], self.position))
  new: |
    Set a session's watch again."""
            self.watches.add(here.session, watch)
zookeeper/watch-wrong-event:
- file: systems/zookeeper/server.py
  old: |2
            self.send(here.client, here.say(what))
  new: |2
            if isinstance(what, Event) and what.kind == "deleted":
                what = Event("changed", what.path, what.zxid)
            self.send(here.client, here.say(what))
