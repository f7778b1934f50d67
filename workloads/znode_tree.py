"""The `tree` workload, which applies random ZooKeeper operations to a small tree of znodes.

There are few paths, so that clients contend for them: leaves such as `/a/x1`, occasional children
of leaves (rejected if the leaf is ephemeral), and sequential znodes such as `/a/q-0000000004`. All
data values are unique, so each response identifies the write that it observed. Most operations are
chosen to succeed, given the last known state of each path. Some are chosen to fail because of their
path or version, including in the middle of a multi.

A verdict requires several successes of every operation type, but `close` and `sync` are rare, and
most `multi` transactions abort. So that the verdict does not depend on luck, one of these that
falls behind is chosen more often until it has caught up.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import count
from random import Random
from typing import Annotated, Any

from msgspec import UNSET, Meta

from weaklink.harness import generator as gen
from weaklink.harness.base.options import OptionCode, OptionError, Probability
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import FAIL, OK, Op, invoke
from weaklink.harness.interfaces.service_check import ServiceSequence, ServiceStep, ServiceSteps
from weaklink.harness.interfaces.workload import Workload, WorkloadOptions, numbered_keys
from weaklink.harness.plan.schema import DEFAULT_MIN_OK_OPS
from weaklink.workloads.register import FeedbackGenerator, retry_final_reads

PARENTS = ("/a", "/b", "/c")
READ_OPS = ("exists", "getData", "getChildren")
MAX_EXTRA_ZNODES = 9  # With more sequential or nested znodes than this, deletes are favored.
MAX_FINAL_READ_PATHS = 60  # Each path is read through every node.
# An operation type should succeed once in this many operations, until it has DEFAULT_MIN_OK_OPS.
OPS_PER_EXPECTED_SUCCESS = 40
CATCH_UP_PERIOD = 5  # At most one in this many operations is chosen because its type is behind.

MultiSubOp = list[Any]  # One operation within a multi.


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

    def list_optional_operations(self) -> list[str]:
        """Return the operation types that have a separate ratio, unless they never occur."""
        reads = self.read_ratio
        updates = 1 - self.read_ratio
        ratios = {
            "sync": reads * self.syncs,
            "multi": updates * self.multis,
            "close": updates * self.closes,
        }
        return [f for f, ratio in ratios.items() if ratio]


class ZnodeOpGenerator:
    """Generates random znode operations, guided by the outcomes that `on_event` receives."""

    def __init__(
        self, leaf_names: Sequence[str], nodes: Sequence[NodeId], options: TreeOptions, rng: Random
    ) -> None:
        self.tree = ZnodeTreeEstimate(PARENTS, leaf_names)
        self._nodes = nodes
        self._options = options
        self._rng = rng
        self._values = count(1)
        self._pending: dict[Any, Op] = {}  # The open operation of each process.
        self._synced_nodes: dict[Any, Any] = {}  # The target node of each process's last sync.
        self._op_count = 0
        self._successes: Counter[str] = Counter()

    def __call__(self, ctx: gen.Context) -> Op:
        """Return the next operation. A process that has just synced reads from the same node."""
        for process, node in self._synced_nodes.items():
            bit = ctx.thread_bit(process)
            if ctx.free >> bit & 1 and ctx.processes[bit] == process:
                del self._synced_nodes[process]
                return self._random_read(process, node)
        rng = self._rng
        options = self._options
        self._op_count += 1
        if self._op_count % CATCH_UP_PERIOD == 0 and (lagging := self._list_lagging_types()):
            f = rng.choice(lagging)
            return invoke(f, self._random_multi() if f == "multi" else None)
        if rng.random() >= options.read_ratio:
            return self._random_update()
        node = rng.choice(self._nodes) if rng.random() < options.random_node_ratio else UNSET
        if rng.random() < options.syncs:
            path = None if rng.random() < 0.3 else rng.choice(self.tree.parents)
            return invoke("sync", path, node=node)
        return self._random_read(-1, node)

    def _list_lagging_types(self) -> list[str]:
        expected = min(DEFAULT_MIN_OK_OPS, self._op_count // OPS_PER_EXPECTED_SUCCESS)
        return [
            f for f in self._options.list_optional_operations() if self._successes[f] < expected
        ]

    def on_event(self, event: Op) -> None:
        """Learn from a completed operation which znodes exist, and which client just synced."""
        if not isinstance(event.process, int):
            return
        if event.type == "invoke":
            self._pending[event.process] = event
            return
        invocation = self._pending.pop(event.process, None)
        if invocation is None:
            return
        if event.type == OK:
            self._successes[event.f] += 1
        if event.f == "sync" and event.type == OK:
            self._synced_nodes[event.process] = invocation.node
        elif event.f not in ("sync", "close"):
            self.tree.record_completion(event, invocation.value)

    def check_service(self, _key: Any) -> ServiceSteps:
        """Create a znode, apply each operation to it in the same session, and delete it."""
        create = yield ServiceStep(
            lambda: invoke(*self._make_create(f"/check-{next(self._values)}", ""))
        )
        path = create.invoke.value[0]
        optional = self._options.list_optional_operations()
        ops = [invoke("setData", [path, self._next_data(), 0])]
        if "multi" in optional:
            ops.append(invoke("multi", [["setData", path, self._next_data(), 1]]))
        if "sync" in optional:
            ops.append(invoke("sync", path))
        ops += [invoke(f, path) for f in READ_OPS]
        ops.append(invoke("delete", [path, ANY_VERSION]))
        if "close" in optional:
            ops.append(invoke("close"))
        for op in ops:
            yield ServiceStep(op, client=create.invoke.process)

    # --- reads

    def _random_read(self, process: Any, node: Any) -> Op:
        """Return a random `exists`, `getData` or `getChildren` for `process` to send to `node`.

        A `process` of -1 means any free client, and a `node` of UNSET means the client's own
        server.
        """
        rng = self._rng
        tree = self.tree
        f = rng.choice(READ_OPS)
        if f == "getChildren":
            choices = (("/",), tree.leaves, tree.parents, tree.parents, tree.parents)
            path = rng.choice(rng.choice(choices))
        else:
            path = self._random_path(prefer_existing=rng.random() < 0.75)
        watch = rng.random() < self._options.watches
        return invoke(f, [path, True] if watch else path, process=process, node=node)

    def _random_path(self, prefer_existing: bool) -> str:
        """Return a random znode path that probably exists, or probably not, as requested."""
        tree = self.tree
        rng = self._rng
        roll = rng.random()
        if roll < 0.1:
            return tree.choose_path(tree.parents, prefer_existing, rng)
        if prefer_existing and roll < 0.3 and (extra := tree.extra_paths):
            return rng.choice(extra)
        return tree.choose_path(tree.leaves, prefer_existing, rng)

    # --- updates

    def _random_update(self) -> Op:
        rng = self._rng
        options = self._options
        roll = rng.random()
        if not any(self.tree.exists(path) for path in self.tree.parents):
            return invoke(*self._make_create(rng.choice(self.tree.parents), ""))
        if roll < options.closes:
            return invoke("close")
        if roll < options.closes + options.multis:
            return invoke("multi", self._random_multi())
        return invoke(*self._random_single_update())

    def _random_single_update(self) -> tuple[str, list[Any]]:
        """Return the name and arguments of a random `create`, `setData` or `delete`."""
        roll = self._rng.random()
        if len(self.tree.extra_paths) > MAX_EXTRA_ZNODES and roll < 0.6:
            return "delete", [self._rng.choice(self.tree.extra_paths), ANY_VERSION]
        if roll < 0.42:
            return self._random_create()
        if roll < 0.74:
            path = self._random_path(prefer_existing=self._rng.random() < 0.9)
            return "setData", [path, self._next_data(), self._random_version(path)]
        path = self._random_path(prefer_existing=self._rng.random() < 0.9)
        return "delete", [path, self._random_version(path)]

    def _random_create(self) -> tuple[str, list[Any]]:
        """Return `("create", arguments)` for a random persistent, ephemeral or sequential znode."""
        rng = self._rng
        tree = self.tree
        roll = rng.random()
        if roll < 0.25:
            parent = tree.choose_path(tree.parents, True, rng)
            return self._make_create(f"{parent}/q-", rng.choice(("s", "s", "es")))
        if roll < 0.35:
            return self._make_create(f"{tree.choose_path(tree.leaves, True, rng)}/y", "")
        if roll < 0.45:
            return self._make_create(rng.choice(tree.parents), "")
        path = tree.choose_path(tree.leaves, rng.random() < 0.15, rng)
        return self._make_create(path, "e" if rng.random() < 0.4 else "")

    def _make_create(self, path: str, flags: str) -> tuple[str, list[Any]]:
        return "create", [path, self._next_data(), flags] if flags else [path, self._next_data()]

    def _next_data(self) -> Any:
        """Return a unique value: an integer, or sometimes a string with a multi-byte character."""
        value = next(self._values)
        return f"\u00fc{value}" if value % 5 == 0 else value

    def _random_version(self, path: str) -> int:
        """Return `ANY_VERSION`, the last known version of `path`, or occasionally a wrong one."""
        rng = self._rng
        version = self.tree.versions.get(path, 0)
        roll = rng.random()
        if roll < 0.5:
            return ANY_VERSION
        if roll < 0.9:
            return version
        return version + rng.choice((-1, 1))

    def _random_multi(self) -> list[MultiSubOp]:
        """Return two to four random operations for a ZooKeeper `multi` transaction.

        About a third of the transactions include an operation that is meant to fail.
        """
        rng = self._rng
        sub_ops: list[MultiSubOp] = []
        for _ in range(rng.choice((2, 2, 3, 4))):
            sub_ops += self._random_sub_ops()
        if rng.random() < 1 / 3:
            sub_ops.insert(rng.randrange(len(sub_ops) + 1), self._make_failing_sub_op())
        return sub_ops[:4]

    def _random_sub_ops(self) -> list[MultiSubOp]:
        """Return one random operation for a `multi` transaction, or two on the same znode."""
        rng = self._rng
        tree = self.tree
        roll = rng.random()
        if roll < 0.2:
            path = self._random_path(prefer_existing=True)
            return [["check", path, tree.versions.get(path, ANY_VERSION)]]
        if roll < 0.35:  # Create and update a znode, or delete and recreate it, at one zxid.
            path = self._random_path(prefer_existing=False)
            if tree.exists(path):
                return [["delete", path, ANY_VERSION], ["create", path, self._next_data(), "e"]]
            return [
                ["create", path, self._next_data(), ""],
                ["setData", path, self._next_data(), 0],
            ]
        f, value = self._random_single_update()
        if f == "create":
            path, data, *flags = value
            return [[f, path, data, flags[0] if flags else ""]]
        return [[f, *value]]

    def _make_failing_sub_op(self) -> MultiSubOp:
        """Return a step that should abort a `multi`: a wrong version check or duplicate create."""
        path = self._random_path(prefer_existing=True)
        if self._rng.random() < 0.5:
            return ["check", path, self.tree.versions.get(path, 0) + 7]
        return ["create", path, self._next_data(), ""]


def build_tree_workload(options: TreeOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload of random operations on znodes."""
    from weaklink.checker.zookeeper.checker import ZooKeeperChecker

    source = ZnodeOpGenerator(
        [f"x{key}" for key in numbered_keys(options.keys)], nodes, options, rng
    )
    required_ops = {"create", "delete", "setData", *READ_OPS, *options.list_optional_operations()}
    return Workload(
        name="tree",
        required_operations=frozenset(required_ops),
        generator=FeedbackGenerator(source, gen.to_generator(source)),
        final_generator=gen.to_generator(_FinalTreeReads(source.tree, nodes)),
        checkers={"zookeeper": ZooKeeperChecker()},
        pipeline=options.pipeline,
        supports_op_list=True,
        service_sequence=ServiceSequence(source.check_service),
    )


class _FinalTreeReads:
    """Generates the final reads lazily, from the state of the tree at the end of the run.

    It calls `exists` on every path through every node, with retries. It then reads the data and
    children of the paths that are expected to exist.
    """

    def __init__(self, tree: ZnodeTreeEstimate, nodes: Sequence[NodeId]) -> None:
        self._tree = tree
        self._nodes = nodes
        self._done = False

    def __call__(self, ctx: gen.Context) -> Any:
        """Return a generator of the final reads of all znodes on the first call, then None."""
        if self._done:
            return None
        self._done = True
        tree = self._tree
        paths = ["/", *tree.parents, *tree.leaves, *tree.extra_paths][:MAX_FINAL_READ_PATHS]
        existing = [path for path in paths if path == "/" or tree.exists(path)]
        exists_reads = [invoke("exists", path, node=node) for path in paths for node in self._nodes]
        content_reads = [
            invoke(f, path, node=node)
            for path in existing
            for node in self._nodes
            for f in ("getData", "getChildren")
        ]
        return gen.concat(retry_final_reads(exists_reads), content_reads)


ANY_VERSION = -1  # Disables the version check.


class ZnodeTreeEstimate:
    """An estimate of which znodes exist and their versions, based on the responses so far.

    It can be wrong, because responses are stale, sessions expire and clients race. It is only used
    to choose operations that are likely to succeed or to fail. `parents` are the top-level znodes,
    and `leaf_names` are the names of the children of each.
    """

    def __init__(self, parents: Sequence[str], leaf_names: Sequence[str]) -> None:
        self.parents = tuple(parents)
        self.leaves = tuple(f"{parent}/{name}" for parent in parents for name in leaf_names)
        self.versions: dict[str, int] = {}

    def exists(self, path: str) -> bool:
        """Return whether the znode existed when it was last observed."""
        return path in self.versions

    def choose_path(self, paths: Sequence[str], prefer_existing: bool, rng: Random) -> str:
        """Choose one of `paths` that exists, or one that does not if `prefer_existing` is false.

        If no path qualifies, choose any of them.
        """
        matching = [path for path in paths if (path in self.versions) == prefer_existing]
        return rng.choice(matching or paths)

    @property
    def extra_paths(self) -> list[str]:
        """The paths of the znodes believed to exist outside the workload's fixed tree.

        The fixed tree has the root, the top-level znodes, and their predefined children. The extra
        paths are sequential znodes, and znodes below those children.
        """
        fixed = {"/", *self.parents, *self.leaves}
        return [path for path in self.versions if path not in fixed]

    def record_completion(self, completion: Op, request: Any) -> None:
        """Update which znodes are believed to exist, and their versions, from a completion.

        `request` is the value with which the operation was invoked.
        """
        if completion.type == OK:
            if completion.f == "multi":
                for sub_op, result in zip(request, completion.value, strict=True):
                    self._record_success(sub_op[0], sub_op[1], result)
            else:
                path = request[0] if isinstance(request, (list, tuple)) else request
                self._record_success(completion.f, path, completion.value)
        elif (
            completion.type == FAIL
            and completion.f != "multi"
            and isinstance(request, (str, list, tuple))
        ):
            path = request if isinstance(request, str) else request[0]
            self._record_failure(
                path, completion.error if isinstance(completion.error, str) else completion.error[0]
            )

    def _record_success(self, f: str, path: str, result: Any) -> None:
        """Record the existence and version of a znode, as shown by the successful operation `f`."""
        if f == "create":
            self.versions[result[0]] = 0
        elif f == "delete" or (f == "exists" and result is None):
            self.versions.pop(path, None)
        elif f in ("setData", "exists"):
            self.versions[path] = result["version"]
        elif f in ("getData", "getChildren"):
            self.versions[path] = result[1]["version"]

    def _record_failure(self, path: str, code: str) -> None:
        """Record whether a znode exists, if the error `code` is "no-node" or "node-exists"."""
        if code == "no-node":
            self.versions.pop(path, None)
        elif code == "node-exists":
            self.versions.setdefault(path, 0)
