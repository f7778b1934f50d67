"""State each step of a proof as a sentence, with the micro-operations that show it.

The solver reasons about whole transactions. This module finds the reads and writes behind its
steps. An integer that is called `read` or `write` is a micro-operation of the `TransactionTable`.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable, Iterable, Sequence
from typing import Any

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.proof.proof import CONFLICT, Citation, ProofEdge
from weaklink.checker.transactions.cycle_proof import ProofStep
from weaklink.checker.transactions.micro_ops import INITIAL_WRITER, TransactionTable
from weaklink.checker.transactions.reads_from import ReadAnomaly
from weaklink.harness.base.durations import format_duration
from weaklink.harness.base.text import join_with_conjunction
from weaklink.harness.history.formatting import format_value
from weaklink.harness.history.history import Call
from weaklink.harness.history.micro_op_text import abbreviate_value
from weaklink.harness.history.values import value_key

MAX_PREMISES = 100  # A proof by search can have exponentially many.


class ProofOutline(Struct, frozen=True):
    """What the proof of a cycle will state, before any sentence is written.

    Attributes:
        steps: The steps of the cycle in sequence, and then their premises.
        cycle_length: The number of steps of the cycle.
        premises: For each step, the indices of its premises.
        txns: The transactions of the steps, and those whose lists show the order of appends.
    """

    steps: list[ProofStep]
    cycle_length: int
    premises: list[set[int]]
    txns: set[int]


class ProofWriter:
    """Writes the statements of one anomaly, and names transactions T1, T2... by first mention.

    Attributes:
        names: The name of each mentioned transaction, by invocation index.
        calls: The same transactions, as the history recorded them.
        mentioned: The same transactions, as numbers in the table.
        uses_implied_reads: Whether a statement relies on the list that an append extended.
    """

    def __init__(self, txns: TransactionTable) -> None:
        self._txns = txns
        self.names: dict[int, str] = {}
        self.calls: dict[int, Call] = {}
        self.mentioned: set[int] = set()
        self.uses_implied_reads = False
        self._witnesses: set[int] = set()  # The transactions whose list reads a proof may cite.

    def outline_cycle(
        self, cycle: Sequence[ProofStep], readers: Collection[int] | None = None
    ) -> ProofOutline | None:
        """Collect the premises of `cycle`, or return None if there are more than MAX_PREMISES.

        `readers` are the transactions whose lists may show an order. The default is all.
        """
        steps = list(cycle)
        indices = {_identify_step(step): index for index, step in enumerate(steps)}
        premise_indices = []
        for step in steps:  # The loop appends the premises that it finds.
            premises = self._list_premises(step)
            for premise in premises:
                if _identify_step(premise) not in indices:
                    indices[_identify_step(premise)] = len(steps)
                    steps.append(premise)
            premise_indices.append({indices[_identify_step(premise)] for premise in premises})
            if len(steps) > len(cycle) + MAX_PREMISES:
                return None
        return ProofOutline(
            steps, len(cycle), premise_indices, self._choose_witnesses(steps, readers)
        )

    def state_cycle(self, outline: ProofOutline) -> list[ProofEdge]:
        """Return a statement for each step of an outline."""
        self._witnesses = outline.txns
        for step in outline.steps[: outline.cycle_length]:
            self._name(step.source)
        statements = []
        for index, step in enumerate(outline.steps):
            statement = replace(
                self._state_step(step),
                premises=tuple(sorted(outline.premises[index])),
                is_premise=index >= outline.cycle_length,
            )
            if self._rests_on_guess(step):
                prefix = "suppose that" if step.rule == "guess" else "in the supposed order,"
                statement = replace(
                    statement, reason=f"{prefix} {statement.reason}", is_supposed=True
                )
            statements.append(statement)
        return statements

    def _list_premises(self, step: ProofStep) -> Sequence[ProofStep]:
        if step.refutation is not None:
            return step.refutation.simplified_cycle(self.is_evident)
        return () if self.is_evident(step) else step.premises

    def is_evident(self, step: ProofStep) -> bool:
        """Return whether a step is a read that lacks an append, which needs no premises."""
        return step.kind == "rw" and self._find_missed_append(step) is not None

    def is_implied(self, step: ProofStep) -> bool:
        """Return whether the read behind a wr or rw step is the list that an append extended."""
        if self._txns.implied_by is None or step.kind not in ("wr", "rw"):
            return False
        return self._txns.find_witness(self._find_step_read(step)) is not None

    def _find_step_read(self, step: ProofStep) -> int:
        if step.kind == "wr":
            return self._find_reads(step.target, step.key, step.source)[0]
        return self._find_reads(step.source, step.key, step.writer)[-1]

    def _rests_on_guess(self, step: ProofStep) -> bool:
        """Return whether a step holds only under an assumption that the proof later refutes."""
        pending = [step]
        visited = set()
        for other in pending:
            if id(other) in visited:
                continue
            visited.add(id(other))
            if other.rule == "guess":
                return True
            if other.refutation is None:
                pending += self._list_premises(other)
            elif other.refutation.open_guesses() - {(other.target, other.source)}:
                return True
        return False

    def _state_step(self, step: ProofStep) -> ProofEdge:
        source = self._name(step.source)
        target = self._name(step.target)
        if step.kind in ("session", "time"):
            return self._state_client_order(step, source, target)
        if self.is_implied(step):
            return self._state_implied_order(step, target)
        if step.kind == "wr":
            return self._state_read_dependency(step, source)
        if step.kind == "rw":
            return self._state_anti_dependency(step, target)
        if step.rule:
            return self._state_inferred_write_order(step, source, target)
        return self._state_append_order(step, source, target)

    def _state_client_order(self, step: ProofStep, source: str, target: str) -> ProofEdge:
        txns = self._txns
        earlier = Citation(self._get_op_index(step.source))
        later = Citation(self._get_op_index(step.target))
        if step.kind == "session":
            text = f"the same client ran {source} before {target}"
            return ProofEdge(earlier, later, "process", text)
        gap = txns.get_call(step.target).invoke.time - txns.get_call(step.source).end_time
        when = f"{format_duration(gap)} " if txns.history.is_timed else ""
        text = f"{source} had returned {when}before {target} was called"
        return ProofEdge(earlier, later, "rt", text)

    def _state_read_dependency(self, step: ProofStep, source: str) -> ProofEdge:
        read = self._find_step_read(step)
        write = self._find_write(step.source, step.key, self._get_version(read))
        elements = self._locate_foreign_elements(read)[-1:]
        origin = f"which {source} wrote"
        if self._txns.deletes_key(write):
            origin = f"after {source}'s delete"
        elif self._txns.is_list_append:
            origin = f"with {source}'s {self._format(write)}"
        text = f"{self._describe_read(read, elements)}, {origin}"
        return ProofEdge(self._cite(write), self._cite(read, elements), "wr", text)

    def _state_anti_dependency(self, step: ProofStep, target: str) -> ProofEdge:
        read = self._find_step_read(step)
        text = self._describe_read(read)
        if (missed := self._find_missed_append(step)) is not None:
            text += f", without {target}'s {self._format(missed)}"
            return ProofEdge(self._cite(read), self._cite(missed), "rw", text)
        write = self.list_writes(step.target, step.key)[-1]
        missed_text = f"without seeing {target}'s {self._describe_write(write)}"
        if step.writer == INITIAL_WRITER:
            return ProofEdge(self._cite(read), self._cite(write), "rw", f"{text}, {missed_text}")
        writer = self._name(step.writer)
        seen = self._find_write(step.writer, step.key, self._get_version(read))
        origin = f"which {writer} wrote"
        if self._txns.deletes_key(seen):
            origin = f"after {writer}'s delete"
        text += f", {origin}, {missed_text}, which came after {writer}'s"
        return ProofEdge(self._cite(read), self._cite(write), "rw", text, (self._cite(seen),))

    def _state_implied_order(self, step: ProofStep, target: str) -> ProofEdge:
        """State that an append directly followed one write, and so preceded any later one."""
        read = self._find_step_read(step)
        text = self._describe_read(read)
        evidence = self._cite_witnesses(read)
        predecessor = step.source if step.kind == "wr" else step.writer
        if predecessor == INITIAL_WRITER:
            text += ", before any delete"
        else:
            seen = self._find_write(predecessor, step.key, self._get_version(read))
            text += f", directly after {self._name(predecessor)}'s {self._describe_write(seen)}"
            if step.kind == "wr":
                return ProofEdge(self._cite(seen), self._cite(read), "ww", text, evidence)
            evidence += (self._cite(seen),)
        write = self.list_writes(step.target, step.key)[-1]
        text += f", and so before {target}'s {self._describe_write(write)}"
        if predecessor != INITIAL_WRITER:
            text += f", which came after {self._name(predecessor)}'s"
        return ProofEdge(self._cite(read), self._cite(write), "ww", text, evidence)

    def _state_inferred_write_order(self, step: ProofStep, source: str, target: str) -> ProofEdge:
        key = step.key if step.key >= 0 else self._find_shared_key(step)
        key_name = self._format_key(key)
        earlier = self.list_writes(step.source, key)[-1]
        later = self.list_writes(step.target, key)[-1]
        text = f"{source} wrote {key_name} before {target} did"
        evidence = []
        if step.rule == "replaced":
            read = self._find_reads(step.target, key, step.source)[0]
            earlier = self._find_write(step.source, key, self._get_version(read))
            evidence.append(self._cite(read, self._locate_foreign_elements(read)[-1:]))
            action = f"wrote {self._format(later)} to"
            if self._txns.deletes_key(later):
                action = "deleted"
            text = f"{target} {action} {key_name} after reading {source}'s {self._format(earlier)}"
        elif step.rule == "order":
            read = self._find_reads(step.reader, key, step.target)[-1]
            later = self._find_write(step.target, key, self._get_version(read))
            evidence.append(self._cite(read, self._locate_foreign_elements(read)[-1:]))
            evidence += self._cite_witnesses(read)
            verb = "read" if self._txns.find_witness(read) is None else "appended directly after"
            text += (
                f", because {self._name(step.reader)} came after {source} and {verb} "
                f"{target}'s {self._format(later)}"
            )
        elif step.rule == "apart":
            text = (
                f"{source} and {target} both wrote {key_name}, and {source} began before "
                f"{target} committed"
            )
        elif step.rule == "refuted":
            names = [self._name(premise.source) for premise in self._list_premises(step)]
            members = join_with_conjunction(names, "and")
            text += f", because the opposite order leads to a cycle of {members}"
        return ProofEdge(self._cite(earlier), self._cite(later), "ww", text, tuple(evidence))

    def _state_append_order(self, step: ProofStep, source: str, target: str) -> ProofEdge:
        read, elements = self.find_ordering_read(step, self._witnesses)
        values = self._txns.raw_value(read)
        reader = self._name_owner(read)
        earlier = self._find_write(step.source, step.key, values[elements[0]])
        if len(elements) == 2:
            later = self._find_write(step.target, step.key, values[elements[1]])
            reason = f"{reader} read {self._format(read, elements)}"
        else:
            later = self.list_writes(step.target, step.key)[-1]
            reason = (
                f"{reader} read {self._format(read, elements)}, with no {self._format(later)} "
                f"before {self._format(earlier)}"
            )
            is_own_future = later > read and later in self._list_sibling_writes(read)
            # The list has that element only if the user allows such a read.
            if is_own_future and self._txns.raw_value(later) in values:
                reason = (
                    f"{reader} read {self._format(read, elements)} before it appended "
                    f"{self._format(later)}"
                )
        text = (
            f"{source} appended {self._format(earlier)} to {self._format_key(step.key)} before "
            f"{target} appended {self._format(later)}, because {reason}"
        )
        evidence = (self._cite(read, elements),)
        return ProofEdge(self._cite(earlier), self._cite(later), "ww", text, evidence)

    def describe_lost_append(self, step: ProofStep) -> str:
        """Say where the append of `step.target` is missing, after `state_cycle` has stated `step`.

        The result is "" if the cited list has that append.
        """
        if not self._txns.is_growing_list(step.key):
            return ""
        read, _ = self.find_ordering_read(step, self._witnesses)
        lost = self.list_writes(step.target, step.key)[-1]
        if self._locate_values(read, [self._txns.raw_value(lost)]):
            return ""
        writer = self._name(step.target)
        return (
            f"The other steps put {writer} before {self._name(step.source)}. So the list that "
            f"{self._name_owner(read)} read had to contain {writer}'s {self._format(lost)}, but "
            "it does not."
        )

    def describe_shared_write(self, step: ProofStep) -> str:
        """Say why one end of a step had to see the other, given that both wrote its key."""
        return (
            f"Both {self._name(step.source)} and {self._name(step.target)} wrote "
            f"{self._format_key(step.key)}, so whichever came second had to see the other's write."
        )

    # Anomalies without a cycle.

    def state_read_anomaly(self, anomaly: ReadAnomaly) -> ProofEdge:
        """Return the statement of a read that is wrong in any order of the transactions."""
        self._name_owner(anomaly.read)
        statement = self._state_single_read(anomaly)
        witnesses = self._cite_witnesses(anomaly.read, anomaly.other)
        return replace(statement, evidence=(*statement.evidence, *witnesses))

    def _state_single_read(self, anomaly: ReadAnomaly) -> ProofEdge:
        if anomaly.name == "missed-delete":
            elements = self._locate_foreign_elements(anomaly.read)[-1:]
            text = f"{self._describe_read(anomaly.read, elements)}, though it had deleted that key"
            read = self._cite(anomaly.read, elements)
            return ProofEdge(self._cite(anomaly.other), read, CONFLICT, text)
        if anomaly.name in ("incompatible-order", "unrepeatable"):
            return self._state_disagreement(anomaly)
        if anomaly.name == "internal":
            return self._state_missed_own_write(anomaly)
        return self._state_illegal_value(anomaly)

    def _state_disagreement(self, anomaly: ReadAnomaly) -> ProofEdge:
        read = anomaly.read
        other = anomaly.other
        locate = self._locate_ordered_elements
        if anomaly.name == "unrepeatable":
            locate = self._locate_foreign_elements
        ours = locate(read)
        theirs = locate(other)
        common = 0
        for our_index, their_index in zip(ours, theirs, strict=False):
            our_value = self._txns.raw_value(read)[our_index]
            if value_key(our_value) != value_key(self._txns.raw_value(other)[their_index]):
                break
            common += 1
        ours = ours[common : common + 1]
        theirs = theirs[common : common + 1]
        text = self._describe_read(read, ours)
        if self._txns.find_witness(other) is not None:
            text += f", but {self._describe_read(other)}"
        elif self._txns.find_witness(read) is not None:
            text += f", but it had read {self._format(other, theirs)}"
        elif anomaly.name == "unrepeatable":
            text += f", but another of its reads returned {self._format(other, theirs)}"
        else:
            text += (
                f", and {self._name_owner(other)} read it as {self._format(other, theirs)}: "
                "neither list is a prefix of the other"
            )
            if ours and theirs:
                our_text = abbreviate_value(self._txns.raw_value(read)[ours[0]]).text
                their_text = abbreviate_value(self._txns.raw_value(other)[theirs[0]]).text
                text += f", since one has {our_text} where the other has {their_text}"
            text += self._rule_out_deletes(read, other)
        return ProofEdge(self._cite(other, theirs), self._cite(read, ours), CONFLICT, text)

    def _rule_out_deletes(self, read: int, other: int) -> str:
        """Say why no delete lies between two lists of a key, or nothing if it is never deleted."""
        txns = self._txns
        if txns.is_growing_list(int(txns.key[read])):
            return ""
        others = set(map(value_key, txns.raw_value(other)))
        for element in txns.raw_value(read):
            if value_key(element) in others:
                return f", and no delete came between them, as both have {format_value(element)}"
        return ", and both have elements from before the first delete"

    def _state_missed_own_write(self, anomaly: ReadAnomaly) -> ProofEdge:
        read = anomaly.read
        writes = [anomaly.other]
        elements = []
        problem = f"though it had itself written {self._format(anomaly.other)} earlier"
        if self._txns.deletes_key(anomaly.other):
            problem = "though it had itself deleted that key earlier"
        elif self._txns.is_list_append:
            # A list that has one of the later appends may still end with the earlier ones.
            for write in self._list_sibling_writes(read):
                seen = self._locate_values(read, [self._txns.raw_value(write)])
                if write > read and seen:
                    text = self._describe_read(read, seen)
                    text += f", with its own {self._format(write)}, which it appended only later"
                    return ProofEdge(self._cite(write), self._cite(read, seen), CONFLICT, text)
            writes = self._list_own_appends(read)
            elements = self._locate_values(read, map(self._txns.raw_value, writes))
            problem = f"which does not end with its own {', '.join(map(self._format, writes))}"
        text = f"{self._describe_read(read, elements)}, {problem}"
        *earlier, latest = map(self._cite, writes)
        return ProofEdge(latest, self._cite(read, elements), CONFLICT, text, tuple(earlier))

    def _state_illegal_value(self, anomaly: ReadAnomaly) -> ProofEdge:
        txns = self._txns
        read = anomaly.read
        value = self._get_version(read)
        if anomaly.element_index >= 0:
            value = txns.raw_value(read)[txns.checked_indices(read)[anomaly.element_index]]
        value_text = abbreviate_value(value).text
        elements = self._locate_values(read, [value])[:2]
        if anomaly.name == "partial-append":
            elements += self._locate_values(read, [txns.raw_value(anomaly.other)])[:1]
        text = self._describe_read(read, elements)
        target = self._cite(read, elements)
        if anomaly.name == "duplicate-elements":
            text += f", which contains {value_text} more than once"
            if anomaly.other < 0:
                return ProofEdge(target, target, "", text)
            text += f", but {self._name_owner(anomaly.other)} appended it once"
            return ProofEdge(self._cite(anomaly.other), target, CONFLICT, text)
        if txns.is_list_append:
            text += f", with {value_text}"
        if anomaly.name == "phantom":
            text += ", which was never written"
            write = self._find_only_write(read, elements)
            if write is None:
                return ProofEdge(target, target, "", text)
            other_key = self._format_key(int(txns.key[write]))
            text += f" to that key: {self._name_owner(write)} wrote it to {other_key}"
            return ProofEdge(self._cite(write), target, CONFLICT, text)
        key = int(txns.key[read])
        if anomaly.name == "future-read":
            source = self._cite(self._find_write(int(txns.txn[read]), key, value))
            text += ", before writing that value itself"
            return ProofEdge(source, target, CONFLICT, text)
        write = self._find_write(int(txns.txn[anomaly.other]), key, value)
        text += f", which {self._name_owner(write)} wrote, but "
        if anomaly.name == "G1a":
            text += "that transaction aborted"
            return ProofEdge(self._cite(write), target, CONFLICT, text)
        if anomaly.name == "G1b":
            missed = next(other for other in self._list_sibling_writes(write) if other > write)
            text += f"did not see that transaction's later {self._describe_write(missed)}"
        else:
            missed = anomaly.other
            text += f"without its earlier append of {self._format(missed)} before it"
        return ProofEdge(self._cite(write), target, CONFLICT, text, (self._cite(missed),))

    # Looking up reads and writes.

    def _find_only_write(self, read: int, elements: Sequence[int]) -> int | None:
        """Find the write of a register's value or a list's element, if all keys have just one."""
        txns = self._txns
        value = txns.value[read]
        if txns.is_list_append:
            value = txns.elements[value + txns.checked_indices(read).index(elements[0])]
        writes = np.flatnonzero(txns.is_write & (txns.value == value))
        return int(writes[0]) if len(writes) == 1 else None

    def _choose_witnesses(
        self, steps: Sequence[ProofStep], candidates: Collection[int] | None
    ) -> set[int]:
        """Return the transactions of `steps`, and those whose reads they cannot do without."""
        required = {txn for step in steps for txn in self._list_transactions(step)}
        list_steps = [step for step in steps if is_append_order(step)]
        reads = [self.find_ordering_read(step, candidates)[0] for step in list_steps]
        witnesses = required.union(self._txns.txn[reads].tolist())
        for reader in sorted(witnesses - required, reverse=True):
            others = witnesses - {reader}
            if all(self.is_shown_by(step, others) for step in list_steps):
                witnesses = others
        return witnesses

    def _list_transactions(self, step: ProofStep) -> list[int]:
        """Return the transactions that a step's statement mentions, apart from a list's reader."""
        if step.rule == "order":
            return [step.source, step.target, step.reader]
        if step.kind == "rw" and step.writer != INITIAL_WRITER and not self.is_evident(step):
            return [step.source, step.target, step.writer]
        return [step.source, step.target]

    def is_shown_by(self, step: ProofStep, readers: Collection[int]) -> bool:
        """Return whether a list that one of `readers` read shows an order of two appends."""
        read, elements = self.find_ordering_read(step, readers)
        if len(elements) != 1:
            return bool(elements)
        later = self.list_writes(step.target, step.key)[-1]
        positions = self._locate_values(read, [self._txns.raw_value(later)])
        return all(position > elements[0] for position in positions)

    def find_ordering_read(
        self, step: ProofStep, readers: Collection[int] | None = None
    ) -> tuple[int, list[int]]:
        """Find the first list read that shows `step.source` appending before `step.target`.

        `readers` are the transactions to search. The default is all.

        Returns:
            The read, and the positions of the two transactions' elements in its list. If no read
            has both, it is the last one that has the source's, and there is only one position.
        """
        txns = self._txns
        earlier = self._collect_values(self.list_writes(step.source, step.key))
        later_writes = self.list_writes(step.target, step.key)
        later = self._collect_values(later_writes)
        last = self._collect_values(later_writes[-1:])
        reads = np.flatnonzero((txns.key == step.key) & txns.is_read)
        if readers is not None:
            reads = reads[np.isin(txns.txn[reads], list(readers))]
        found: tuple[int, list[int]] = (-1, [])
        for read in reads[np.argsort(txns.ret[txns.txn[reads]], kind="stable")].tolist():
            values = txns.raw_value(read)
            keys = {i: value_key(values[i]) for i in self._locate_ordered_elements(read)}
            first = next((i for i in keys if keys[i] in earlier), None)
            if first is None:
                continue
            second = next((i for i in keys if i > first and keys[i] in later), None)
            if second is not None:
                return read, [first, second]
            if not found[1] or last.isdisjoint(keys.values()):
                found = (read, [first])
        return found

    def list_writes(self, txn: int, key: int) -> list[int]:
        """Return the writes of `txn` to `key`, in order."""
        txns = self._txns
        return [i for i in txns.micro_ops(txn) if txns.is_write[i] and txns.key[i] == key]

    def _list_sibling_writes(self, micro_op: int) -> list[int]:
        return self.list_writes(int(self._txns.txn[micro_op]), int(self._txns.key[micro_op]))

    def _collect_values(self, writes: Iterable[int]) -> set[Hashable]:
        return {value_key(self._txns.raw_value(write)) for write in writes}

    def _find_write(self, txn: int, key: int, value: Any) -> int:
        writes = {value_key(self._txns.raw_value(i)): i for i in self.list_writes(txn, key)}
        return writes[value_key(value)]

    def _find_reads(self, reader: int, key: int, writer: int) -> list[int]:
        """Find the reads in which the transaction `reader` saw `writer`'s version of `key`.

        Monotonic atomic view only forbids missing a write after seeing one. A statement therefore
        cites the first read for what was seen, and the last read for what was missed.
        """
        txns = self._txns
        if writer == INITIAL_WRITER:
            versions = {value_key(txns.initial_values[key] if txns.initial_values else None)}
        else:
            versions = self._collect_values(self.list_writes(writer, key))
        reads = [i for i in txns.micro_ops(reader) if txns.key[i] == key and txns.is_read[i]]
        matching = [read for read in reads if value_key(self._get_version(read)) in versions]
        if (sources := txns.absence_source) is not None:  # Null does not identify its writer.
            matching = [
                read
                for read in matching
                if self._get_version(read) is not None or sources[read] == writer
            ]
        return [read for read in matching if txns.find_witness(read) is None] or matching

    def _find_missed_append(self, step: ProofStep) -> int | None:
        """Find the first append of `step.target` that the list read by `step.source` lacks."""
        if not self._txns.is_growing_list(step.key):
            return None
        read = self._find_step_read(step)
        for write in self.list_writes(step.target, step.key):
            if not self._locate_values(read, [self._txns.raw_value(write)]):
                return write
        return None

    def _find_shared_key(self, step: ProofStep) -> int:
        txns = self._txns
        keys = (int(txns.key[i]) for i in txns.micro_ops(step.source) if txns.is_write[i])
        return min(key for key in keys if self.list_writes(step.target, key))

    def _get_version(self, read: int) -> Any:
        """Return a register read's value, or a list read's last foreign element, or None."""
        value = self._txns.raw_value(read)
        if not self._txns.is_list_append:
            return value
        foreign = self._locate_foreign_elements(read)
        return value[foreign[-1]] if foreign else None

    def _locate_values(self, read: int, values: Iterable[Any]) -> list[int]:
        """Return the positions of `values` in a list that was read. A register has none."""
        wanted = set(map(value_key, values))
        elements = self._txns.raw_value(read)
        return [i for i in self._txns.checked_indices(read) if value_key(elements[i]) in wanted]

    def _locate_foreign_elements(self, read: int) -> list[int]:
        """Return the positions of a list's checked elements, except the reader's own appends."""
        own = self._locate_values(read, map(self._txns.raw_value, self._list_own_appends(read)))
        return [i for i in self._txns.checked_indices(read) if i not in own]

    def _list_own_appends(self, read: int) -> list[int]:
        """Return the appends with which a list must end: those since the reader's last delete."""
        txns = self._txns
        appends: list[int] = []
        for micro_op in txns.micro_ops(int(txns.txn[read])):
            if micro_op < read and txns.key[micro_op] == txns.key[read]:
                if txns.deletes_key(micro_op):
                    appends = []
                elif txns.is_write[micro_op]:
                    appends.append(micro_op)
        return appends

    def _locate_ordered_elements(self, read: int) -> list[int]:
        """Return the positions of the elements of a list that show the order of its appends.

        These include the reader's own appends only if another transaction's element follows one.
        """
        foreign = self._locate_foreign_elements(read)
        checked = list(self._txns.checked_indices(read))
        return foreign if foreign == checked[: len(foreign)] else checked

    # Names and citations.

    def _get_op_index(self, txn: int) -> int:
        return self._txns.history.op_index(int(self._txns.invoke_index[txn]))

    def _name(self, txn: int) -> str:
        """Return a transaction's name. The parts into which the checker split one share it."""
        index = self._get_op_index(txn)
        self.mentioned.add(txn)
        if index not in self.names:
            self.names[index] = f"T{len(self.names) + 1}"
            self.calls[index] = self._txns.get_call(txn)
        return self.names[index]

    def _name_owner(self, micro_op: int) -> str:
        return self._name(int(self._txns.txn[micro_op]))

    def _cite(self, micro_op: int, elements: Sequence[int] = ()) -> Citation:
        if self._txns.find_witness(micro_op) is not None:
            elements = ()  # The citation is that of the append.
        index = self._get_op_index(int(self._txns.txn[micro_op]))
        return Citation(index, int(self._txns.position[micro_op]), tuple(elements))

    def _cite_witnesses(self, *micro_ops: int) -> tuple[Citation, ...]:
        """Cite the actual read behind each of `micro_ops` that is an implied one."""
        citations = []
        for micro_op in micro_ops:
            if micro_op >= 0 and (witness := self._txns.find_witness(micro_op)) is not None:
                self.uses_implied_reads = True
                self._name_owner(witness)
                citations.append(self._cite(witness, self._locate_implied_append(micro_op)))
        return tuple(citations)

    def _locate_implied_append(self, read: int) -> list[int]:
        """Return the positions of an implied read's append and its predecessor, in the witness."""
        size = int(self._txns.size[read])
        return list(range(max(size - 1, 0), size + 1))

    def _describe_read(self, read: int, elements: Sequence[int] = ()) -> str:
        key_name = self._format_key(int(self._txns.key[read]))
        reader = self._name_owner(read)
        witness = self._txns.find_witness(read)
        if witness is None:
            return f"{reader} read {key_name} as {self._format(read, elements)}"
        shown = self._format(witness, self._locate_implied_append(read))
        return (
            f"{reader} appended {self._format(read + 1)} to {key_name} when it was "
            f"{self._format(read, elements)} ({self._name_owner(witness)} read {shown})"
        )

    def _describe_write(self, write: int) -> str:
        return "delete" if self._txns.deletes_key(write) else f"write of {self._format(write)}"

    def _format(self, micro_op: int, elements: Sequence[int] = ()) -> str:
        if self._txns.deletes_key(micro_op):
            return "delete"
        return abbreviate_value(self._txns.raw_value(micro_op), elements).text

    def _format_key(self, key: int) -> str:
        """Format a key. One that is not a string is called a key, to tell it from a value."""
        name = self._txns.key_names[key]
        return format_value(name) if isinstance(name, str) else f"key {format_value(name)}"


def is_append_order(step: ProofStep) -> bool:
    """Return whether a step is an order of two appends that some list read shows."""
    return step.kind == "ww" and not step.rule


def _identify_step(step: ProofStep) -> Hashable:
    """Return a key for finding repeated steps. Hashing premises could take exponential time."""
    return id(step) if step.premises or step.refutation else step
