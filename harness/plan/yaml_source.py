"""A plan's YAML as a tree that remembers the line of everything in it, with overrides put in."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from types import NoneType
from typing import TYPE_CHECKING, Any

from msgspec import Struct

from weaklink.harness.base.errors import PlanError, SourceLocation, ValidationIssue
from weaklink.harness.base.literal_braces import protect_braces
from weaklink.harness.base.options import OptionCode, OptionPath, describe_value, format_path
from weaklink.harness.contracts.system import name_of

if TYPE_CHECKING:
    import yaml

_VARIABLE = re.compile(r"\$(\$\{)|\$\{(\w+)(?::-((?:\{[^{}]*\}|[^}])*))?\}")
SHORTEST = 6  # Characters of a secret. A shorter value also occurs where it is not meant.
LONGEST = 1_000_000  # characters of a plan: no more are read
MOST_VALUES = 100_000  # in a plan, aliases counted as often as they are named
LARGEST, BEYOND = 1e300, "expected an ordinary number"
DEEPEST = 50  # mappings and lists inside one another
TOO_DEEP = f"lists and mappings are nested more than {DEEPEST} deep"
_HALF = re.compile("[\ud800-\udfff]")  # of a pair that only UTF-16 has
_TIMESTAMP = "tag:yaml.org,2002:timestamp"
_NUMBERS = ("tag:yaml.org,2002:int", "tag:yaml.org,2002:float")
_ODD_NUMBER = re.compile(r".*:|[-+]?0\d")  # to YAML 1.1 1:30 is 90, and 010 is 8


class AsWritten(Mapping[str, str]):
    """The environment of a plan that is read and not run: `${NAME}` becomes `$NAME`, which has no
    braces that a program's texts would have filled in."""

    def __getitem__(self, name: str) -> str:
        return f"${name}"

    def __iter__(self) -> Iterator[str]:
        return iter(())

    def __len__(self) -> int:
        return 0


class Tree(Struct):
    """A YAML node and its source location.

    Attributes:
        value: A scalar, a list of nodes or a dict of nodes.
        place: Where the node was written. An entry of a mapping has the location of its key.
        written: The text of a scalar before its variables were expanded. Empty if it has none.
        path: The path at which the user wrote the node. It does not change when keys are renamed.
            None for a node that a rename rule created.
        is_implicit: Whether this is a mapping that `--set a.b=1` created only to hold `b`.
    """

    value: Any
    place: SourceLocation
    written: str = ""
    path: OptionPath | None = None
    is_implicit: bool = False

    def children(self) -> list[tuple[str | int, Tree]]:
        """Return the entries of a mapping or a list, each with its key or index."""
        if isinstance(self.value, dict):
            return list(self.value.items())
        return list(enumerate(self.value)) if isinstance(self.value, list) else []

    def child(self, key: str | int) -> Tree | None:
        """Return the entry with this key or index, if there is one."""
        return next((node for it, node in self.children() if str(it) == str(key)), None)

    def record_paths(self, path: OptionPath = ()) -> None:
        """Set `path` on this node and on all nodes below it."""
        self.path = path
        for key, node in self.children():
            node.record_paths((*path, key))

    def issue(self, path: OptionPath, message: str, code: OptionCode) -> ValidationIssue:
        """Locate a problem, given by its path in current key names, in what the user wrote."""
        node, written_path = self, path
        for depth, key in enumerate(path, 1):
            child = node.child(key)
            # A single item stands for a list of it, and a name for a mapping with that name.
            if child is None and key in _implied_keys(node):
                child = node
            if child is None:
                break
            node = child
            if node.path is not None:
                written_path = (*node.path, *path[depth:])
        # A message may also quote other values. Short ones are replaced only in their own field.
        others = {it: text for it, text in self.variables().items() if len(it[1]) >= SHORTEST}
        message = as_written(message, node.variables() | others)
        return ValidationIssue(node.place, format_path(written_path), message, code)

    def plain(self) -> Any:
        """The value without the places of its parts."""
        if isinstance(self.value, dict):
            return {key: child.plain() for key, child in self.value.items()}
        if isinstance(self.value, list):
            return [child.plain() for child in self.value]
        return self.value

    def variables(self, field: str = "") -> dict[tuple[str, str], str]:
        """How the values in here were written that have variables of the environment, by field and
        value: since that may be a secret, what was written is shown and saved."""
        if self.written:
            return {(field, str(self.value)): self.written}
        inner = self.value if isinstance(self.value, dict) else {}
        if isinstance(self.value, list):
            inner = dict(enumerate(self.value))
        texts: dict[tuple[str, str], str] = {}
        for key, child in inner.items():
            texts |= child.variables(f"{field}.{key}")
        return texts


def _implied_keys(node: Tree) -> tuple[str | int, ...]:
    if isinstance(node.value, str):
        return 0, "name", "fault"
    return () if isinstance(node.value, list) else (0,)


def names(written: Iterable[str]) -> list[str]:
    """The variables in these texts, each once.

    >>> names(["--bug=${BUG:-}", "${USER}:${PASSWORD}", "$${BUG}", "${BUG}"])
    ['BUG', 'USER', 'PASSWORD']
    """
    found = (match[2] for text in written for match in _VARIABLE.finditer(text))
    return list(dict.fromkeys(filter(None, found)))


def values_in(text: str, written: str) -> list[tuple[str, str]]:
    """The variables of what was written, each with the value that it has in the text.

    >>> values_in("--login=me:s3cret", "--login=${USER}:${PASSWORD:-}")
    [('USER', 'me'), ('PASSWORD', 's3cret')]
    """
    variables = [match[2] for match in _VARIABLE.finditer(written) if match[2]]
    marked = _VARIABLE.sub(lambda match: match[1] or "\0", written)
    found = re.fullmatch("(.*?)".join(map(re.escape, marked.split("\0"))), text, re.DOTALL)
    return list(zip(variables, found.groups() if found else [text], strict=False))


def expand_in_template(written: str, environ: Mapping[str, str]) -> str:
    """Expand variables so that their values stay literal. Defaults are part of the template."""

    def value(match: re.Match[str]) -> str:
        if match[1]:
            return "${"
        return protect_braces(environ[match[2]]) if match[2] in environ else match[3] or ""

    return _VARIABLE.sub(value, written)


def as_written(text: str, variables: Mapping[tuple[str, str], str]) -> str:
    """Replace the values of variables in a message with what was written; see `Tree.variables`.

    A short value such as `true` or `1` may also be a word of the message itself, so it is replaced
    only where the message quotes it. A value that the plan spells out as a default is no secret.
    """
    for (_, value), written in variables.items():
        if value not in written:
            before = r"(?<!\w)" if len(value) >= SHORTEST else r"(?:(?<=['\"])|(?<=got ))"
            text = re.sub(rf"{before}{re.escape(value)}(?!\w)", written.replace("\\", r"\\"), text)
    return text


class Override(Struct, frozen=True):
    """`field` (dotted) is to be `text`, a YAML value; `flag` is what the user wrote."""

    flag: str
    field: str
    text: str


def sort_issues(issues: Iterable[ValidationIssue]) -> list[ValidationIssue]:
    """Order issues by line, with flags last, and drop repetitions."""
    return sorted(dict.fromkeys(issues), key=lambda it: (it.location.line == 0, it.location.line))


def parse(path: Path, environ: Mapping[str, str], issues: list[ValidationIssue]) -> Tree:
    """The file as a tree whose top is a mapping; adds to `issues` what is wrong inside.

    `${NAME}` in a value becomes that variable, `${NAME:-word}` has a default, and `$${` is a plain
    `${`. Raises PlanError where there is nothing to go on with: no file, no YAML, no mapping.
    """
    import yaml

    loader = yaml.SafeLoader(_text(path))
    try:
        node = loader.get_single_node()
    except yaml.MarkedYAMLError as error:
        raise _syntax_error(error, path) from None
    except RecursionError:
        raise PlanError.at(SourceLocation(str(path)), TOO_DEEP, OptionCode.INVALID_YAML) from None
    if node is None:
        message = "the file is empty; a plan has at least `system` and `workload`"
        raise PlanError.at(SourceLocation(str(path)), message, OptionCode.MISSING_KEY)
    tree = _Builder(loader, str(path), environ, issues).tree(node)
    if not isinstance(tree.value, dict):
        message = f"expected a mapping (key: value), got {describe_value(tree.value)}"
        raise PlanError.at(tree.place, message, OptionCode.WRONG_TYPE)
    return Tree(tree.value, SourceLocation(str(path), 1))


def given(value: Any, field: str = "", depth: int = 0) -> Tree:
    """A tree of what a program gives as a plan: mappings, lists and plain values, and a class or
    function of its own where a plan has a name. Raises PlanError."""
    place = SourceLocation("the plan")
    if depth > DEEPEST:
        raise PlanError.at(place, TOO_DEEP, OptionCode.INVALID_YAML)
    if isinstance(value, Mapping):
        inner = {str(k): given(v, f"{field}.{k}", depth + 1) for k, v in value.items()}
        return Tree(inner, place)
    if isinstance(value, (list, tuple)):
        return Tree([given(v, f"{field}.{i}", depth + 1) for i, v in enumerate(value)], place)
    if is_beyond(value):
        raise PlanError([ValidationIssue(place, field[1:], BEYOND, OptionCode.OUT_OF_RANGE)])
    if isinstance(value, (str, int, float, bool, NoneType)):
        return Tree(value, place)
    try:
        return Tree(name_of(value), place)
    except ValueError as error:
        issue = ValidationIssue(place, field[1:], str(error), OptionCode.WRONG_TYPE)
        raise PlanError([issue]) from None


def is_beyond(value: Any) -> bool:
    """Whether this is a number that nothing can be set to."""
    return isinstance(value, (int, float)) and not abs(value) < LARGEST  # nor is .nan


def override(
    tree: Tree, change: Override, environ: Mapping[str, str], issues: list[ValidationIssue]
) -> None:
    """Put one override into the tree, adding mappings on the way where they are missing. Variables
    are replaced from `environ`, as in the file."""
    import yaml

    place = SourceLocation(change.flag)
    try:
        loader = yaml.SafeLoader(change.text)
        node = loader.get_single_node()
        value = _Builder(loader, change.flag, environ, issues, place).tree(node) if node else None
    except (yaml.YAMLError, RecursionError) as error:
        what = getattr(error, "problem", None) or str(error)
        issues.append(
            ValidationIssue(
                place, change.field, f"not a YAML value: {what}", OptionCode.INVALID_YAML
            )
        )
        return
    new = Tree(None, place) if value is None else Tree(value.value, place, value.written)
    new.record_paths(tuple(change.field.split(".")))
    problem = _put(tree, change.field.split("."), new, place)
    if problem:
        issues.append(ValidationIssue(place, change.field, problem, OptionCode.UNKNOWN_KEY))


def _put(tree: Tree, parts: list[str], new: Tree, place: SourceLocation) -> str | None:
    """Walk down to the last part and set it; says what is wrong where that cannot be done."""
    here = tree
    for i, part in enumerate(parts):
        _open_up(here, parts[:i])
        last = i == len(parts) - 1
        if isinstance(here.value, list):
            if not part.isdecimal() or int(part) >= len(here.value):
                around = ".".join(parts[:i])
                return f"no entry {part!r} in {around}, which has {len(here.value)} (from 0)"
            if last:
                here.value[int(part)] = new
            here = here.value[int(part)]
        elif isinstance(here.value, dict):
            if last:
                here.value[part] = new
            implicit = Tree(None, place, path=tuple(parts[: i + 1]), is_implicit=True)
            here = here.value.setdefault(part, implicit)
        else:
            return (
                f"{'.'.join(parts[:i])} is {describe_value(here.value)}, which has nothing inside"
            )
    return None


def _open_up(here: Tree, path: list[str]) -> None:
    """`system: zookeeper` is short for {name: zookeeper}; what is not there yet is a mapping, but
    the nemesis is a list."""
    if here.value is None:
        here.value = [] if path == ["nemesis"] else {}
    elif isinstance(here.value, str) and path in (["system"], ["workload"]):
        here.value = {"name": Tree(here.value, here.place, path=here.path)}
    elif isinstance(here.value, str) and len(path) == 2 and path[0] == "nemesis":
        here.value = {"fault": Tree(here.value, here.place, path=here.path)}


def _unreadable(path: Path, message: str) -> PlanError:
    return PlanError.at(SourceLocation(str(path)), message, OptionCode.UNREADABLE_FILE)


def _text(path: Path) -> str:
    try:
        if path.is_char_device():  # some never end
            raise _unreadable(path, "is a device, not a plan")
        with path.open(encoding="utf-8") as file:
            text = file.read(LONGEST + 1)
        if len(text) > LONGEST:
            raise _unreadable(path, f"too long for a plan: over {LONGEST:,} characters")
    except FileNotFoundError:
        raise _unreadable(path, "no such file") from None
    except IsADirectoryError:
        raise _unreadable(path, "is a folder, not a plan") from None
    except OSError as error:
        raise _unreadable(path, f"cannot be read: {error.strerror}") from None
    except UnicodeDecodeError as error:
        raise _unreadable(path, f"not UTF-8 text (byte {error.start})") from None
    for number, line in enumerate(text.splitlines(), 1):
        bad = next((c for c in line if not (c.isprintable() or c in "\t\ufeff")), None)
        if bad is not None:
            message = f"not a YAML file: it has the character {bad!r}"
            raise PlanError.at(SourceLocation(str(path), number), message, OptionCode.INVALID_YAML)
    return text


def _syntax_error(error: yaml.MarkedYAMLError, path: Path) -> PlanError:
    mark = error.problem_mark or error.context_mark
    place = SourceLocation(str(path), mark.line + 1 if mark else 0)
    if error.context == "expected a single document in the stream":
        return PlanError.at(
            place, "a second document begins here; a plan is one document", OptionCode.INVALID_YAML
        )
    problem = error.problem or "it cannot be read"
    if "'\\t'" in problem:
        return PlanError.at(
            place, "not YAML: found a tab; YAML is indented by spaces", OptionCode.INVALID_YAML
        )
    context = f" ({error.context})" if error.context else ""
    return PlanError.at(place, f"not YAML: {problem}{context}", OptionCode.INVALID_YAML)


class _Builder:
    """Turns YAML nodes into Trees, noting issues on the way."""

    def __init__(
        self,
        loader: yaml.SafeLoader,
        source: str,
        environ: Mapping[str, str],
        issues: list[ValidationIssue],
        place: SourceLocation | None = None,
    ) -> None:
        self.loader = loader
        self.source = source
        self.environ = environ
        self.issues = issues
        self.fixed = place
        self.count = 0  # values so far
        self.around: list[int] = []  # the nodes we are inside of, since an alias may name them

    def tree(self, node: yaml.Node, field: str = "", place: SourceLocation | None = None) -> Tree:
        import yaml

        place = place or self.place(node)
        if id(node) in self.around:
            return self.wrong(place, field, "refers to itself")
        self.enter(node, place)
        if isinstance(node, yaml.MappingNode):
            result = self.mapping(node, field, place)
        elif isinstance(node, yaml.SequenceNode):
            result = self.sequence(node, field, place)
        else:
            assert isinstance(node, yaml.ScalarNode)
            result = self.scalar(node, field, place)
        self.around.pop()
        return result

    def enter(self, node: yaml.Node, place: SourceLocation) -> None:
        if len(self.around) == DEEPEST:
            raise PlanError.at(place, TOO_DEEP, OptionCode.INVALID_YAML)
        self.count += 1
        if self.count > MOST_VALUES:
            message = f"a plan of more than {MOST_VALUES:,} values (aliases?)"
            raise PlanError.at(place, message, OptionCode.INVALID_YAML)
        self.around.append(id(node))

    def place(self, node: yaml.Node) -> SourceLocation:
        return self.fixed or SourceLocation(self.source, node.start_mark.line + 1)

    def wrong(
        self,
        place: SourceLocation,
        field: str,
        message: str,
        code: OptionCode = OptionCode.INVALID_YAML,
    ) -> Tree:
        self.issues.append(ValidationIssue(place, field, message, code))
        return Tree(None, place)

    def mapping(self, node: yaml.MappingNode, field: str, place: SourceLocation) -> Tree:
        import yaml

        children: dict[str, Tree] = {}
        for key_node, value_node in self.entries(node, field, place):
            where = self.place(key_node)
            if not isinstance(key_node, yaml.ScalarNode):
                self.wrong(where, field, "a key must be a word")
                continue
            key = key_node.value
            inner = f"{field}.{key}" if field else key
            if key in children:
                message = f"given twice, first at {children[key].place}"
                self.wrong(where, inner, message, OptionCode.DUPLICATE_KEY)
                continue
            children[key] = self.tree(value_node, inner, where)
        return Tree(children, place)

    def entries(
        self, node: yaml.MappingNode, field: str, place: SourceLocation
    ) -> list[tuple[yaml.Node, yaml.Node]]:
        """The entries of a mapping, with those that `<<` merges in unless the mapping has its
        own."""
        import yaml

        merged: list[tuple[yaml.Node, yaml.Node]] = []
        own: list[tuple[yaml.Node, yaml.Node]] = []
        for key, value in node.value:
            if key.tag != "tag:yaml.org,2002:merge":
                own.append((key, value))
                continue
            sources = value.value if isinstance(value, yaml.SequenceNode) else [value]
            for source in sources:
                if not isinstance(source, yaml.MappingNode) or id(source) in self.around:
                    self.wrong(place, field, "`<<` takes another mapping")
                else:
                    self.enter(source, place)  # it may merge others in itself
                    merged += self.entries(source, field, place)
                    self.around.pop()
        names = {key.value for key, _ in own if isinstance(key, yaml.ScalarNode)}
        return own + [(key, value) for key, value in merged if key.value not in names]

    def sequence(self, node: yaml.SequenceNode, field: str, place: SourceLocation) -> Tree:
        children = [self.tree(child, f"{field}.{i}") for i, child in enumerate(node.value)]
        return Tree(children, place)

    def scalar(self, node: yaml.ScalarNode, field: str, place: SourceLocation) -> Tree:
        import yaml

        text = self.expand(node.value, field, place)
        if half := _HALF.search(text):
            return self.wrong(place, field, f"{half[0]!r} is no character by itself")
        has_variables = any(match[2] for match in _VARIABLE.finditer(node.value))
        written = node.value if has_variables else ""
        tag = node.tag
        if text != node.value and node.style is None:
            resolve: Callable[..., str] = self.loader.resolve
            tag = resolve(yaml.ScalarNode, text, (True, False))
        if tag == _TIMESTAMP or (tag in _NUMBERS and _ODD_NUMBER.match(text)):
            return Tree(text, place, written)
        try:
            value = self.loader.construct_object(yaml.ScalarNode(tag, text, node.start_mark))
        except (yaml.YAMLError, ValueError) as error:
            return self.wrong(place, field, getattr(error, "problem", None) or str(error))
        if is_beyond(value):
            return self.wrong(place, field, f"{BEYOND}, got {text[:20]}", OptionCode.OUT_OF_RANGE)
        return Tree(value, place, written)

    def expand(self, text: str, field: str, place: SourceLocation) -> str:
        def value(match: re.Match[str]) -> str:
            if match[1]:
                return "${"
            name, default = match[2], match[3]
            if name not in self.environ and default is None:
                message = f"the environment has no variable {name!r}"
                self.wrong(place, field, message, OptionCode.UNSET_VARIABLE)
            if self.environ.get(name) == "...":  # as in the commands that we print
                what = f"put its value in place of the dots in {name}=..., or leave that word out"
                self.wrong(
                    place,
                    field,
                    f"{what} if the variable is set already",
                    OptionCode.UNSET_VARIABLE,
                )
            return self.environ.get(name, default or "")

        return _VARIABLE.sub(value, text)
