"""Whom a fault hits: a node, a list, a role or a count becomes names of nodes.

A plan's `targets` are checked (`check`), one is drawn for each start (`draws`), and when the fault
begins that one is turned into nodes (`aim`).
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import product
from random import Random
from typing import Any

from weaklink.harness.base.errors import nearest
from weaklink.harness.base.options import OptionCode, OptionError, OptionPath
from weaklink.harness.contracts.nemesis import (
    CLIENTS,
    COUNTS,
    QUORUM_SAFE,
    ROLES,
    TRIGGER_NODE,
    View,
)
from weaklink.harness.contracts.system import System
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op

ALSO = {"primary": "leader", "master": "leader", "replica": "follower", "backup": "follower"}
SINGLE = (*ROLES, "one")  # words for one node: twice they mean two


def of(options: Mapping[str, Any]) -> Any:
    """A fault's `targets`: by default one node, or the node where its moment comes."""
    return options.get("targets", TRIGGER_NODE if "trigger" in options else "one")


def aim(
    op: Op, view: View, rng: Random, is_fit: Callable[[NodeId], bool] | None = None
) -> tuple[tuple[NodeId, ...], str]:
    """The nodes that a start op hits now, and what to say if there are none. A count is drawn from
    the nodes that are fit."""
    fit = [*filter(is_fit, view.nodes)] if is_fit else None
    return nodes_of(op.value["targets"], view, rng, fit), nobody(op.value["targets"])


def find_errors(targets: Any, shapes: Sequence[str] = ()) -> Iterator[OptionError]:
    """Yield the errors in a fault's `targets`, whose structure the options struct has validated.

    Args:
        targets: One target, or a list from which each injection picks one. A target is a node, a
            role, a count, a list of these that are hit together, or a grudge.
        shapes: Additional words that this fault accepts as a target.
    """
    words = (*ROLES, *COUNTS, TRIGGER_NODE)
    is_choice = isinstance(targets, list) and not _is_group(targets)
    for index, target in enumerate(alternatives(targets)):
        path: OptionPath = ("targets", index) if is_choice else ("targets",)
        if isinstance(target, dict):
            yield from _check_grudge(path, target)
        elif isinstance(target, list):
            yield from _check_group(path, target, words, shapes)
        else:
            yield from _check_word(path, in_service(target)[1], (*words, *shapes))
        if is_choice and isinstance(targets[index], str) and target in targets[:index]:
            message = (
                f"{target} is named twice, in a list of which each start picks one entry. "
                f"To hit several nodes together, write [[{target}, ...]]. "
                f"To have it picked more often, write [{target}, [{target}], ...]"
            )
            yield OptionError(path, message)


def _check_word(path: OptionPath, word: str, words: Sequence[str]) -> Iterator[OptionError]:
    if word not in words and not is_node(word):
        hint = f"did you mean {ALSO[word]!r}?" if word in ALSO else nearest(word, set(words))
        yield OptionError(path, f"unknown target {word!r}: {hint}", OptionCode.UNKNOWN_NAME)


def _check_group(
    path: OptionPath, group: Sequence[str], words: Sequence[str], shapes: Sequence[str]
) -> Iterator[OptionError]:
    if all(map(is_node, group)):
        yield from _check_nodes(path, group)
        return
    for index, target in enumerate(group):
        _, word = in_service(target)
        at = (*path, index)
        if word in (QUORUM_SAFE, *shapes):
            yield OptionError(at, f"{word} cannot be hit together with others")
        elif target not in group[:index]:
            yield from _check_word(at, word, words)
        elif word not in SINGLE:
            yield OptionError(at, f"{target} is named twice: only a role or `one` can be")


def _check_grudge(path: OptionPath, grudge: Mapping[str, Sequence[str]]) -> Iterator[OptionError]:
    yield from _check_nodes(path, list(grudge))
    for node, refused in grudge.items():
        if nodes := [name for name in refused if name != CLIENTS]:
            yield from _check_nodes((*path, node), nodes)
        if node in refused:
            yield OptionError((*path, node), f"{node} cannot drop its own messages")


def _check_nodes(path: OptionPath, names: Sequence[str]) -> Iterator[OptionError]:
    if not names:
        yield OptionError(path, "no node is named")
    for name in names:
        if not is_node(name):
            message = f"expected a node's name such as n1, got {name!r}"
            yield OptionError(path, message, OptionCode.UNKNOWN_NAME)
    if len(set(names)) < len(names):
        yield OptionError(path, f"a node is named twice in {' '.join(names)}")


def is_node(word: Any) -> bool:
    """Whether a word is a node's name (n3, api1) or a manager's (m1), and no role nor count."""
    return (
        isinstance(word, str) and re.fullmatch(r"[a-z][\w-]*?(?<!\d)(0|[1-9]\d*)", word) is not None
    )


def has_words(target: Any) -> bool:
    """Whether a target is a list with a role or a count in it."""
    return isinstance(target, list) and not all(map(is_node, target))


def in_service(target: Any) -> tuple[str, Any]:
    """The service that a target is of, "" where none is named, and the target within it.

    >>> in_service("db.leader"), in_service("leader")
    (('db', 'leader'), ('', 'leader'))
    """
    if not isinstance(target, str) or "." not in target:
        return "", target
    service, _, word = target.partition(".")
    return service, word


def spelled_out(
    options: Mapping[str, Any], services: Mapping[str, Sequence[NodeId]]
) -> Mapping[str, Any]:
    """A fault's options in which names of services stand for their nodes: as a target for all of
    them, as the end of a link for each.

    >>> spelled_out({"targets": "api", "links": [["api", "db"]]}, {"api": ["api1"], "db": ["db1"]})
    {'targets': 'api.all', 'links': [['api1', 'db1']]}
    """

    def aimed(target: Any) -> Any:
        if isinstance(target, list):
            return [aimed(one) for one in target]
        return f"{target}.all" if isinstance(target, str) and target in services else target

    def between(pair: Any) -> list[Any]:
        if not isinstance(pair, list) or not all(isinstance(end, str) for end in pair):
            return [pair]
        return list(map(list, product(*(services.get(end, [end]) for end in pair))))

    written = dict(options)
    if "targets" in options:
        written["targets"] = aimed(options["targets"])
    if isinstance(links := options.get("links"), list):
        written["links"] = [link for pair in links for link in between(pair)]
    return written


def names_with_paths(targets: Any, path: OptionPath = ()) -> Iterator[tuple[OptionPath, str]]:
    """Yield each name in `targets` or `links` with its path.

    >>> list(names_with_paths(["one", {"n2": ["n1"]}]))
    [((0,), 'one'), ((1, 'n2'), 'n2'), ((1, 'n2', 0), 'n1')]
    """
    if isinstance(targets, str):
        yield path, targets
    elif isinstance(targets, list):
        for index, entry in enumerate(targets):
            yield from names_with_paths(entry, (*path, index))
    elif isinstance(targets, dict):
        for node, refused in targets.items():
            yield (*path, node), node
            yield from names_with_paths(refused, (*path, node))


def alternatives(targets: Any) -> list[Any]:
    """The targets one of which is drawn at each start. A list of node names is one target, and so
    is a list of one word several times.

    >>> alternatives(["leader", ["one"]]), alternatives(["follower", "follower"])
    (['leader', 'one'], [['follower', 'follower']])
    """
    if not isinstance(targets, list) or _is_group(targets):
        return [targets]
    is_word = [isinstance(one, list) and len(one) == 1 and not is_node(one[0]) for one in targets]
    return [one[0] if alone else one for one, alone in zip(targets, is_word, strict=True)]


def first_node(options: Mapping[str, Any], system: System) -> NodeId:
    """The first node of the service that a fault aims at; "" where there is no such service."""
    service, _ = in_service(alternatives(of(options))[0])
    nodes = system.services.get(service, ()) if service else system.nodes
    return next(iter(nodes), "")


def _is_group(targets: list[Any]) -> bool:
    if all(map(is_node, targets)):
        return True
    return isinstance(targets[0], str) and 1 < len(targets) == targets.count(targets[0])


def has_trigger_node(targets: Any) -> bool:
    """Whether targets name the node at which a moment came."""
    return bool(at_node(targets, "") != targets)


def at_node(targets: Any, node: NodeId) -> Any:
    """The targets for a moment that came at this node.

    >>> at_node(["trigger-node", "leader"], "n2")
    ['n2', 'leader']
    """
    if isinstance(targets, list):
        return [at_node(one, node) for one in targets]
    return node if targets == TRIGGER_NODE else targets


def draws(targets: Any, rng: Random) -> Iterator[Any]:
    """A target for each start, without end: all alternatives in a random order, then again, so
    that each comes up even in a short run."""
    while True:
        order = alternatives(targets)
        yield from rng.sample(order, len(order))


def nodes_of(
    target: Any, view: View, rng: Random, fit: Sequence[NodeId] | None = None
) -> tuple[NodeId, ...]:
    """The nodes that a target names now, in name order; empty where nobody has the role.

    Counts are of all replicas, drawn from those that are `fit` (all, if not given): managers are
    hit only by role or name. A majority is the smallest one, a minority the largest that is none;
    `quorum-safe` is one without which a majority is still up and connected; `primaries` are all
    that take themselves for a leader or head, under whatever epoch.
    """
    if isinstance(target, list):
        return _together(target, view, rng, fit)
    if is_node(target):
        return (target,)
    if target == "primaries":
        leading = {node for node, role in view.roles.items() if role.name in ("leader", "head")}
        return tuple(node for node in view.nodes if node in leading & view.up)
    if target in ROLES:
        holders = _holders(target, view)
        return (rng.choice(holders),) if holders else ()
    pool = view.nodes if fit is None else tuple(node for node in view.nodes if node in fit)
    if target == QUORUM_SAFE:
        out = {n for n in view.nodes if not view.runs(n) or n in view.cut_off}
        if len(out) >= (len(view.nodes) - 1) // 2:
            pool = tuple(node for node in pool if node in out)
    count = min(_count(target, len(view.nodes)), len(pool))
    return tuple(sorted(rng.sample(pool, count)))


def _together(
    group: Sequence[str], view: View, rng: Random, fit: Sequence[NodeId] | None
) -> tuple[NodeId, ...]:
    """Other nodes for each word of a list; empty unless there are some for each."""
    hit: set[NodeId] = {*filter(is_node, group)}
    words = [in_service(target) for target in group if not is_node(target)]
    for service, word in sorted(words, key=lambda pair: pair[1] in COUNTS):  # which can take any
        seen = view.of(service) if service else view
        if word in ROLES:
            holders = [node for node in _holders(word, seen) if node not in hit]
            nodes: Sequence[NodeId] = [rng.choice(holders)] if holders else []
        else:
            able = [*filter(seen.runs, seen.nodes)] if service else fit
            left = [node for node in (seen.nodes if able is None else able) if node not in hit]
            nodes = nodes_of(word, seen, rng, left)
        if not nodes:
            return ()
        hit.update(nodes)
    return tuple(sorted(hit))


def nobody(target: Any) -> str:
    """Why a target names no node now: nobody has the role, or of those that are counted none is
    fit.

    >>> nobody("tail"), nobody("one")
    ('no node is tail now', 'no node is left to be hit')
    """
    if target in ROLES:
        return f"no node is {target} now"
    if isinstance(target, list):
        return f"there are too few nodes for {' and '.join(target)} now"
    return "no node is primary now" if target == "primaries" else "no node is left to be hit"


def _holders(role: str, view: View) -> Sequence[NodeId]:
    """The nodes that have a role now. A follower is any replica that is up and does not lead; a
    manager is one that manages, or else any. Where several services have the role, it is that of
    the service whose nodes these are."""
    if role == "follower":
        leading = set(view.with_role("leader"))
        return [n for n in view.nodes if n in view.up and n not in leading]
    holders = view.with_role(role)
    own = [node for node in holders if node in view.nodes] if view.services else []
    return own or holders or (view.managers if role == "manager" else ())


def _count(word: str, n: int) -> int:
    """How many of n nodes a count means; at least one."""
    return {
        "one": 1,
        QUORUM_SAFE: 1,
        "minority": max(1, (n - 1) // 2),
        "majority": n // 2 + 1,
        "minority-third": max(1, (n - 1) // 3),
        "all": n,
    }[word]
