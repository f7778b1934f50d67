"""Which operation of a violation is to blame, and what happened to the user's data, in few words.

A headline states only what the operations themselves show, whichever algorithm found that they have
no order. Where they show nothing simple, it says just that.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.checker import wording
from weaklink.checker.encode.tasks import Task
from weaklink.checker.exact import append_only, lifetimes, versioned
from weaklink.checker.explain.core import Explanation, real_time
from weaklink.checker.explain.words.operations import say
from weaklink.checker.model import READS, UNKNOWN, Model, same, tag
from weaklink.checker.models.lock import fence
from weaklink.harness.contracts.checker import Edge
from weaklink.harness.history import History

OF_REGISTERS = frozenset({*READS, *wording.WRITES, "refused"})  # operations
REGISTERS = ("register", "cas-register", "kv", "kv-append")  # models, where nothing else is done
LOCKS = ("mutex", "owner-mutex", "reentrant-mutex", "fenced-lock", "leased-lock")
NOUNS = {"txn": "transaction", "cas": "compare-and-set", "get": "read", "contains": "lookup"}
BOXES = {"fifo-queue": "queue", "priority-queue": "queue", "stack": "stack"}


def with_older_read(
    history: History, model: Model, tasks: Sequence[Task], story: Explanation, last: Task
) -> Explanation:
    """The story of two operations that saw different values after both were written, told of the
    read that saw the older one. Either could be right alone, so the violation is only complete with
    the `last`; but where that saw the write which was acknowledged later, it is the innocent one.
    Any other story stays as it is."""
    if not _is_register(model, tasks) or not last.must or last.f not in (*READS, "cas"):
        return story
    new = _seen(last)
    writers = _writers(tasks, new, last)
    if not writers or _overwriter(model, tasks, new, last):
        return story
    newest = max(writers, key=_age)
    seers = [t for t in story.core if t.f in READS and t.must and t != last]
    for read in (t for t in seers if not same(t.result, new)):
        older = _writers(tasks, read.result, read)
        proofs = [t for t in (newest, *seers) if t.ret < read.call and same(_left(t), new)]
        if proofs and older and max(map(_age, older)) < _age(newest):
            return _told_of(history, story, read, proofs[0], last)
    return story


def _told_of(
    history: History, story: Explanation, read: Task, proof: Task, last: Task
) -> Explanation:
    old, early = say(history, read), say(history, proof)
    sentence = (
        f"{old.whole}, {wording.gap(old.returned, early.returned)} {wording.had(early)}, and "
        f"{wording.value(_seen(last))} was still there when {say(history, last).whole}"
    )
    edges = (
        *(edge for edge in story.edges if edge.kind == "wr"),
        real_time(proof.at, read.at),
        Edge(read.at, proof.at, "rw", "saw an older value than this"),
    )
    core = story.core if proof in story.core else (proof, *story.core)
    return replace(story, core=core, sentence=sentence, edges=edges, blamed=read, newer=proof)


def _age(write: Task) -> int:
    """When a write was acknowledged, or else called."""
    return write.ret if write.must else write.call


def headline(
    history: History, model: Model, tasks: Sequence[Task], story: Explanation, wrong: Task
) -> str:
    """What is `wrong` with this one among the tasks of a key: "stale read: n2 returned 15 after 16
    had been written"."""
    name, node = _name(model), _node(history, wrong)
    said = None
    if _is_register(model, tasks):
        said = _of_register(history, model, tasks, story, wrong)
    elif (counted := increments(model, tasks, wrong)) is not None:
        said = _of_counter(tasks, wrong, node, *counted)
    elif name in ("set", "append-list", "kv", "kv-append"):
        said = _of_elements(tasks, story, wrong, node)
    elif name in BOXES:
        said = _of_box(BOXES[name], tasks, story, wrong)
    elif name in LOCKS:
        said = _of_lock(name, tasks, wrong)
    elif name == "semaphore" and wrong.f == "acquire":
        said = "the semaphore gave out more permits than it has"
    elif name == "unique-ids":
        said = f"the id {wording.value(wrong.result)} was given out twice"
    elif name == "versioned-register":
        said = _of_versions(story, wrong, node)
    f, came = history.ops[wrong.at].f, say(history, wrong).came.rstrip(",")
    what = _a(NOUNS.get(f, f))
    through = f" through {node}" if node else ""
    return said or f"{what}{through} {came}, though no order of the operations allows it"


def _name(model: Model) -> str:
    """The name of a bundled model; "" for a user's own, whose operations may mean anything."""
    return model.name if type(model).__module__.startswith("weaklink.checker.models.") else ""


def _a(noun: str) -> str:
    return f"{'an' if noun[:1] in 'aeiou' else 'a'} {noun}"


def _node(history: History, task: Task) -> str:
    """The node that answered, or else the one that was asked; "" where neither is known."""
    ops = (history.ops[at] for at in (history.partner[task.at], task.at) if at >= 0)
    return next((op.node for op in ops if isinstance(op.node, str)), "")


# Registers.


def _is_register(model: Model, tasks: Sequence[Task]) -> bool:
    return _name(model) in REGISTERS and all(t.f in OF_REGISTERS for t in tasks)


def _seen(task: Task) -> Any:
    """The value that a read, a compare-and-set or a refusal found."""
    return task.value[0] if task.f == "cas" else task.result


def _left(task: Task) -> Any:
    """The value that was there after a read or a write."""
    return task.result if task.f in READS else task.written


def _writers(tasks: Sequence[Task], value: Any, seer: Task) -> list[Task]:
    """The writes of a value that were called in time for the `seer` to see them."""
    writes = (t for t in tasks if t.f in wording.WRITES and t.call < seer.ret and t != seer)
    return [task for task in writes if same(task.written, value)]


def _is_initial(model: Model, value: Any) -> bool:
    read = "read" if "read" in (model.fs or ()) else "get"
    return model.step(model.initial(), read, None, value) is not None


def _overwriter(model: Model, tasks: Sequence[Task], value: Any, seer: Task) -> Task | None:
    """The last write of another value that was certainly done after every write of this one, and
    before the `seer` was called."""
    writers = _writers(tasks, value, seer)
    if not writers and not _is_initial(model, value):
        return None
    over = max((task.ret for task in writers), default=-1)
    writes = (t for t in tasks if t.f in wording.WRITES and over < t.call and t.ret < seer.call)
    return max((t for t in writes if not same(t.written, value)), key=_age, default=None)


def _of_register(
    history: History, model: Model, tasks: Sequence[Task], story: Explanation, wrong: Task
) -> str | None:
    if wrong.f == "refused" and (wrong.result is UNKNOWN or same(wrong.result, wrong.value[0])):
        return "a compare-and-set was refused, though the value matched"
    if wrong.f not in (*READS, "cas", "refused"):
        return None
    seen, node = _seen(wrong), _node(history, wrong)
    value = wording.value(seen)
    did = f"{node or 'a read'} returned {value}"
    if wrong.f not in READS:
        did = f"a compare-and-set {'matched' if wrong.f == 'cas' else 'found'} {value}"
    if not _writers(tasks, seen, wrong) and not _is_initial(model, seen):
        if story.failed is not None:
            return f"{did}, though the write of that value had failed"
        return f"{did}, which nobody had written"
    rivals = (t for t in story.core if t.f == "cas" and t.must and t != wrong)
    is_once = len(_writers(tasks, seen, wrong)) + _is_initial(model, seen) == 1
    if wrong.f == "cas" and is_once and any(same(t.value[0], seen) for t in rivals):
        return f"lost update: two compare-and-sets both replaced {value}"
    before = (t for t in story.core if t.f in (*READS, *wording.WRITES) and t.ret < wrong.call)
    others = [t for t in before if not same(_left(t), seen)]
    write = _overwriter(model, tasks, seen, wrong)
    newer = story.newer or max(others, key=_age, default=write)  # the one that is drawn
    if newer is None:
        return None
    new = wording.value(_left(newer))
    if write and (reads := _reads_without(history, tasks, write, seen)):
        lost = wording.value(write.written)
        return f"lost write: {lost} was acknowledged, but all {reads} later reads returned {value}"
    kind = "stale read: " if wrong.f in READS else ""
    return f"{kind}{did} after {new} had been {'read' if newer.f in READS else 'written'}"


def _reads_without(history: History, tasks: Sequence[Task], write: Task, old: Any) -> int:
    """How many reads came after a write, if they show that it is gone: all returned the `old`
    value, they are several, and the node that had acknowledged it was asked, too. Else 0."""
    reads = [t for t in tasks if t.f in READS and t.must and t.call > write.ret]
    is_asked = _node(history, write) in {_node(history, read) for read in reads}
    is_gone = len(reads) > 1 and is_asked and all(same(read.result, old) for read in reads)
    return len(reads) if is_gone else 0


def _of_versions(story: Explanation, wrong: Task, node: str) -> str | None:
    if story.kind == append_only.LATE and wrong.f in READS:
        return f"stale read: {node or 'a read'} returned an old version"
    return {
        append_only.DOUBLED: "two writes were given the same version",
        versioned.PARTED: "one version had two different values",
        versioned.REFUSED: "a compare-and-set was refused, though the version matched",
    }.get(story.kind)


# Counters.


def increments(model: Model, tasks: Sequence[Task], wrong: Task) -> tuple[int, int] | None:
    """The least and the most that a counter can have been to the `wrong` operation: what had been
    acknowledged before its call, and all that was called before its return; an increment counts
    itself. None for anything but a counter that only grows."""
    adds = [task for task in tasks if task.f == "increment"]
    if _name(model) not in ("counter", "kv") or not adds or model.initial() not in (0, (None,)):
        return None
    is_plain = all(t.f == "read" or (t.f == "increment" and type(t.value) is int) for t in tasks)
    if not is_plain or any(t.value < 0 for t in adds) or type(wrong.result or 0) is not int:
        return None
    least = sum(t.value for t in adds if t.ret < wrong.call or t == wrong)
    return least, sum(t.value for t in adds if t.call < wrong.ret)


def _of_counter(tasks: Sequence[Task], wrong: Task, node: str, least: int, most: int) -> str | None:
    number = wrong.result or 0
    did = f"{node or _a(wrong.f)} returned {number}"
    told = [t for t in tasks if t.ret < wrong.ret and type(t.result) is int]
    twins = (t for t in told if t.f == wrong.f == "increment" and t.value and wrong.value)
    if any(t.result == number for t in twins):
        return f"lost update: two increments both returned {number}"
    if number > most:
        return f"the counter is too high: {did}, but at most {most:,} had been added"
    if number < least:
        return f"the counter is too low: {did}, but at least {least:,} had been added"
    highest = max((t.result for t in told if t.ret < wrong.call), default=0)
    return (
        f"the counter went back: {did} after {highest} had been seen" if highest > number else None
    )


# Sets, lists and texts that grow.


def _of_elements(tasks: Sequence[Task], story: Explanation, wrong: Task, node: str) -> str | None:
    if any(task.f not in (*READS, "add", "append", "contains") for task in tasks):
        return None  # it may shrink
    who = node or "a read"
    adds = [task for task in tasks if task.f in ("add", "append") and task.call < wrong.ret]
    done = [task.value for task in adds if task.ret < wrong.call]
    if wrong.f == "contains":
        value, was = wording.value(wrong.value), {tag(task.value) for task in adds}
        if wrong.result is True and tag(wrong.value) not in was:
            return f"{who} found {value}, which nobody had added"
        return None if wrong.result else f"{who} did not find {value}, which had been added"
    if wrong.f not in READS:
        return None
    result = wrong.result or ()
    if isinstance(result, str):
        return _without(who, [v for v in done if isinstance(v, str) and v not in result], done)
    if not isinstance(result, (tuple, frozenset)):
        return None
    seen, added = [*map(tag, result)], [tag(task.value) for task in adds]
    there, known = set(seen), set(added)
    if strange := [value for value in result if tag(value) not in known]:
        how = "nobody had added" if story.failed is None else "had failed to be added"
        return f"{who} returned {wording.value(strange[0])}, which {how}"
    if len(there) < len(seen) and len(known) == len(added):
        return f"{who} returned an element twice that was added once"
    if missing := [value for value in done if tag(value) not in there]:
        return _without(who, missing, done)
    reads = (t.result for t in story.core if t.f in READS and t.ret < wrong.call)
    for earlier in (read for read in reads if isinstance(read, (tuple, frozenset))):
        if gone := [value for value in earlier if tag(value) not in there]:
            return f"{who} did not return {wording.value(gone[0])}, which an earlier read had seen"
    return "two reads contradict each other" if story.kind.endswith("that part") else None


def _without(who: str, missing: Sequence[Any], done: Sequence[Any]) -> str | None:
    if len(missing) == 1:
        return f"{who} did not return {wording.value(missing[0])}, which had been acknowledged"
    count = f"{len(missing):,} of {len(done):,} acknowledged elements"
    return f"{who} did not return {count}" if missing else None


# Queues, stacks and locks.


def _of_box(box: str, tasks: Sequence[Task], story: Explanation, wrong: Task) -> str | None:
    if wrong.f not in wording.TAKES or wrong.result is UNKNOWN:
        return None
    if wrong.result is None or story.kind == lifetimes.EMPTY:
        return f"the {box} said that it was empty when it was not"
    value = wording.value(wrong.result)
    puts = [t for t in tasks if t.f not in wording.TAKES and t.call < wrong.ret]
    put = sum(same(task.value, wrong.result) for task in puts)
    takes = [t for t in tasks if t.f in wording.TAKES and t.ret <= wrong.ret]
    if not put:
        return f"the {box} delivered {value}, which nobody had put in"
    if sum(same(task.result, wrong.result) for task in takes) > put:
        return f"the {box} delivered {value} {'twice' if put == 1 else 'too often'}"
    return f"the {box} delivered {value} out of order"


def _of_lock(name: str, tasks: Sequence[Task], wrong: Task) -> str | None:
    is_fenced = name in ("fenced-lock", "leased-lock")
    if wrong.f == "release":
        token_too = " with that token" if is_fenced else ""
        return f"the lock was released by a client that did not hold it{token_too}"
    if wrong.f != "acquire":
        return None
    token = fence(wrong.result) if is_fenced else None
    if token is not None:
        given = [t for t in tasks if t.f == "acquire" and t.call < wrong.ret and t != wrong]
        higher = {n: t for t in given if (n := fence(t.result)) is not None and n >= token}
        if token in higher:
            return f"the fencing token {token} was given out twice"
        if earlier := [n for n, task in higher.items() if task.ret < wrong.call]:
            return f"the fencing token went back from {max(earlier)} to {token}"
        if higher or token < 1 or any(fence(task.result) is None for task in given):
            return None  # the order of tokens may be all that is wrong
    return None if name == "leased-lock" else "the lock was granted while it was still held"
