"""A small tree of znodes on which everything that ZooKeeper can do is done at random.

Few paths, so that clients meet on them: `/a/x1` and the like, now and then a znode below one of
those (refused where that is ephemeral), and sequential ones `/a/q-0000000004`. All data is
different, so that an answer says which write it saw. Most operations are meant to succeed, by what
was last heard of each path; some are meant to be refused, by path, version or in the middle of a
multi.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import count
from random import Random
from typing import Annotated, Any

from msgspec import UNSET, Meta

from weaklink.harness import generator as gen
from weaklink.harness.base.options import OptionCode, OptionError, Probability
from weaklink.harness.contracts.workload import Workload, WorkloadOptions, numbered_keys
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import FAIL, OK, Op, invoke
from weaklink.workloads.register import TRIES, TRY_AGAIN, Listening

PARENTS = ("/a", "/b", "/c")
READS = ("exists", "getData", "getChildren")
MOST_EXTRA = 9  # sequential znodes and such: where there are more, one is deleted
READ_AT_THE_END = 60  # paths, through every node

Op_ = list[Any]  # one operation within a multi


class TreeOptions(WorkloadOptions):
    """Apply random ZooKeeper operations to a small tree of znodes.

    Attributes:
        keys: The number of znodes under each of three parents.
        read_ratio: The fraction of operations that are reads.
        multis: The fraction of updates that are a `multi`.
        closes: The fraction of updates that close the session.
        watches: The fraction of reads that set a watch.
        syncs: The fraction of reads that follow a `sync`.
        random_node_ratio: The fraction of reads that are sent to a random node.
        pipeline: The number of processes that share a session.
    """

    keys: Annotated[int, Meta(ge=1, le=1000)] = 4
    read_ratio: Probability = 0.5
    multis: Probability = 0.15
    closes: Probability = 0.03
    watches: Probability = 0.2
    syncs: Probability = 0.08
    random_node_ratio: Probability = 0.1
    pipeline: Annotated[int, Meta(ge=1, le=100)] = 1

    def find_errors(self) -> Iterator[OptionError]:
        if self.multis + self.closes > 1:
            message = "`multis` and `closes` must add up to 1 or less"
            yield OptionError(("multis",), message, OptionCode.CONFLICT)


class Client:
    """Makes the clients' operations; `heard` takes how each ended."""

    def __init__(
        self, names: Sequence[str], nodes: Sequence[NodeId], mix: TreeOptions, rng: Random
    ) -> None:
        self.sketch = Sketch(PARENTS, names)
        self._nodes, self._mix, self._rng = nodes, mix, rng
        self._values = count(1)
        self._asked: dict[Any, Op] = {}  # by process: its open operation
        self._synced: dict[Any, Any] = {}  # by process: the node that its sync was asked of

    def __call__(self, ctx: gen.Context) -> Op:
        """The next operation."""
        for process, node in self._synced.items():
            bit = ctx.bit(process)
            if ctx.free >> bit & 1 and ctx.processes[bit] == process:
                del self._synced[process]
                return self._read(process, node)
        rng, mix = self._rng, self._mix
        if rng.random() >= mix.read_ratio:
            return self._update()
        node = rng.choice(self._nodes) if rng.random() < mix.random_node_ratio else UNSET
        if rng.random() < mix.syncs:
            path = None if rng.random() < 0.3 else rng.choice(self.sketch.parents)
            return invoke("sync", path, node=node)
        return self._read(-1, node)

    def heard(self, event: Op) -> None:
        """Remember the outcome of an operation."""
        if not isinstance(event.process, int):
            return
        if event.type == "invoke":
            self._asked[event.process] = event
            return
        invoked = self._asked.pop(event.process, None)
        if invoked is None:
            return
        if event.f == "sync" and event.type == OK:
            self._synced[event.process] = invoked.node
        elif event.f not in ("sync", "close"):
            self.sketch.heard(event, invoked.value)

    # --- reads

    def _read(self, process: Any, node: Any) -> Op:
        rng, sketch = self._rng, self.sketch
        f = rng.choice(READS)
        if f == "getChildren":
            choices = (("/",), sketch.leaves, sketch.parents, sketch.parents, sketch.parents)
            path = rng.choice(rng.choice(choices))
        else:
            path = self._one(there=rng.random() < 0.75)
        watch = rng.random() < self._mix.watches
        return invoke(f, [path, True] if watch else path, process=process, node=node)

    def _one(self, there: bool) -> str:
        """A path, rather one that is there (or is not)."""
        sketch, rng = self.sketch, self._rng
        draw = rng.random()
        if draw < 0.1:
            return sketch.some(sketch.parents, there, rng)
        if there and draw < 0.3 and (extra := sketch.extra):
            return rng.choice(extra)
        return sketch.some(sketch.leaves, there, rng)

    # --- updates

    def _update(self) -> Op:
        rng, mix = self._rng, self._mix
        draw = rng.random()
        if not any(self.sketch.is_there(path) for path in self.sketch.parents):
            return invoke(*self._create_of(rng.choice(self.sketch.parents), ""))
        if draw < mix.closes:
            return invoke("close")
        if draw < mix.closes + mix.multis:
            return invoke("multi", self._multi())
        return invoke(*self._single())

    def _single(self) -> tuple[str, list[Any]]:
        draw = self._rng.random()
        if len(self.sketch.extra) > MOST_EXTRA and draw < 0.6:
            return "delete", [self._rng.choice(self.sketch.extra), ANY]
        if draw < 0.42:
            return self._create()
        if draw < 0.74:
            path = self._one(there=self._rng.random() < 0.9)
            return "setData", [path, self._data(), self._version(path)]
        path = self._one(there=self._rng.random() < 0.9)
        return "delete", [path, self._version(path)]

    def _create(self) -> tuple[str, list[Any]]:
        rng, sketch = self._rng, self.sketch
        draw = rng.random()
        if draw < 0.25:
            parent = sketch.some(sketch.parents, True, rng)
            return self._create_of(f"{parent}/q-", rng.choice(("s", "s", "es")))
        if draw < 0.35:
            return self._create_of(f"{sketch.some(sketch.leaves, True, rng)}/y", "")
        if draw < 0.45:
            return self._create_of(rng.choice(sketch.parents), "")
        path = sketch.some(sketch.leaves, rng.random() < 0.15, rng)
        return self._create_of(path, "e" if rng.random() < 0.4 else "")

    def _create_of(self, path: str, flags: str) -> tuple[str, list[Any]]:
        return "create", [path, self._data(), flags] if flags else [path, self._data()]

    def _data(self) -> Any:
        """A value that nobody has written: a number, or a text that has more bytes than letters."""
        value = next(self._values)
        return f"\u00fc{value}" if value % 5 == 0 else value

    def _version(self, path: str) -> int:
        """Any version, the one last heard of, or now and then another."""
        rng, version = self._rng, self.sketch.versions.get(path, 0)
        draw = rng.random()
        return ANY if draw < 0.5 else version if draw < 0.9 else version + rng.choice((-1, 1))

    def _multi(self) -> list[Op_]:
        """Two to four operations; every third multi holds one that should be refused."""
        rng = self._rng
        parts: list[Op_] = []
        for _ in range(rng.choice((2, 2, 3, 4))):
            parts += self._part()
        if rng.random() < 1 / 3:
            parts.insert(rng.randrange(len(parts) + 1), self._doomed())
        return parts[:4]

    def _part(self) -> list[Op_]:
        rng, sketch = self._rng, self.sketch
        draw = rng.random()
        if draw < 0.2:
            path = self._one(there=True)
            return [["check", path, sketch.versions.get(path, ANY)]]
        if draw < 0.35:  # a znode that is made and changed, or gone and made again, at one zxid
            path = self._one(there=False)
            if sketch.is_there(path):
                return [["delete", path, ANY], ["create", path, self._data(), "e"]]
            return [["create", path, self._data(), ""], ["setData", path, self._data(), 0]]
        f, value = self._single()
        if f == "create":
            path, data, *flags = value
            return [[f, path, data, flags[0] if flags else ""]]
        return [[f, *value]]

    def _doomed(self) -> Op_:
        path = self._one(there=True)
        if self._rng.random() < 0.5:
            return ["check", path, self.sketch.versions.get(path, 0) + 7]
        return ["create", path, self._data(), ""]


def tree(options: TreeOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload of random operations on znodes."""
    from weaklink.checker.zookeeper.checker import ZooKeeperGuarantee

    client = Client([f"x{key}" for key in numbered_keys(options.keys)], nodes, options, rng)
    needs = {"create", "delete", "setData", *READS, "sync"}
    needs |= {f for f, part in (("multi", options.multis), ("close", options.closes)) if part}
    return Workload(
        name="tree",
        needs=frozenset(needs),
        generator=Listening(client, gen.lift(client)),
        final=gen.lift(_AtTheEnd(client.sketch, nodes)),
        checkers={"zookeeper": ZooKeeperGuarantee()},
        pipeline=options.pipeline,
        listable=True,
    )


class _AtTheEnd:
    """The final reads, made when they are first asked for: every path through every node, whether
    it is there until that is answered, and then what it holds."""

    def __init__(self, sketch: Sketch, nodes: Sequence[NodeId]) -> None:
        self._sketch, self._nodes = sketch, nodes
        self._done = False

    def __call__(self, ctx: gen.Context) -> Any:
        if self._done:
            return None
        self._done = True
        sketch = self._sketch
        paths = ["/", *sketch.parents, *sketch.leaves, *sketch.extra][:READ_AT_THE_END]
        there = [path for path in paths if path == "/" or sketch.is_there(path)]
        first = [invoke("exists", path, node=node) for path in paths for node in self._nodes]
        then = [
            invoke(f, path, node=node)
            for path in there
            for node in self._nodes
            for f in ("getData", "getChildren")
        ]
        return gen.concat(gen.retry(first, TRIES, TRY_AGAIN), then)


ANY = -1  # the version that is not compared


class Sketch:
    """Which znodes there are and at which version, by the answers so far.

    It is a guess: answers are old, sessions end, others work on the same paths. It serves to make
    most operations succeed and some not. `parents` are the znodes at the top, `names` those below
    each of them.
    """

    def __init__(self, parents: Sequence[str], names: Sequence[str]) -> None:
        self.parents = tuple(parents)
        self.leaves = tuple(f"{parent}/{name}" for parent in parents for name in names)
        self.versions: dict[str, int] = {}

    def is_there(self, path: str) -> bool:
        """Whether a znode existed when last heard of."""
        return path in self.versions

    def some(self, paths: Sequence[str], there: bool, rng: Random) -> str:
        """One of `paths` that exists (or does not, by `there`); any of them where there is none
        such."""
        fit = [path for path in paths if (path in self.versions) == there]
        return rng.choice(fit or paths)

    @property
    def extra(self) -> list[str]:
        """The znodes with a number or below a leaf that were there when last heard of."""
        fixed = {"/", *self.parents, *self.leaves}
        return [path for path in self.versions if path not in fixed]

    def heard(self, event: Op, value: Any) -> None:
        """Take in the completion of an operation that was invoked with `value`."""
        if event.type == OK:
            if event.f == "multi":
                for part, result in zip(value, event.value, strict=True):
                    self._done(part[0], part[1], result)
            else:
                path = value[0] if isinstance(value, (list, tuple)) else value
                self._done(event.f, path, event.value)
        elif event.type == FAIL and event.f != "multi" and isinstance(value, (str, list, tuple)):
            path = value if isinstance(value, str) else value[0]
            self._refused(path, event.error if isinstance(event.error, str) else event.error[0])

    def _done(self, f: str, path: str, result: Any) -> None:
        if f == "create":
            self.versions[result[0]] = 0
        elif f == "delete" or (f == "exists" and result is None):
            self.versions.pop(path, None)
        elif f in ("setData", "exists"):
            self.versions[path] = result["version"]
        elif f in ("getData", "getChildren"):
            self.versions[path] = result[1]["version"]

    def _refused(self, path: str, code: str) -> None:
        if code == "no-node":
            self.versions.pop(path, None)
        elif code == "node-exists":
            self.versions.setdefault(path, 0)
