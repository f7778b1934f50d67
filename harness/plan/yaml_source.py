"""Parse YAML into a tree that records source lines, expand variables and apply overrides."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from copy import copy
from pathlib import Path
from types import NoneType
from typing import TYPE_CHECKING, Any

from msgspec import Struct

from weaklink.harness.base.errors import PlanError, SourceLocation, ValidationIssue
from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.base.input_limits import (
    MAX_DEPTH,
    MAX_YAML_CHARACTERS,
    MAX_YAML_VALUES,
    TOO_DEEP_MESSAGE,
    TOO_MANY_VALUES_MESSAGE,
)
from weaklink.harness.base.literal_braces import protect_braces
from weaklink.harness.base.options import OptionCode, OptionPath, describe_value, format_path
from weaklink.harness.base.secret_values import MIN_SECRET_LENGTH
from weaklink.harness.interfaces.system import plugin_import_path

if TYPE_CHECKING:
    import yaml

# `$${`, `${NAME}` or `${NAME:-default}`.
_VARIABLE = re.compile(
    r"\$(?P<escaped>\$\{)|\$\{(?P<name>\w+)(?::-(?P<default>(?:\{[^{}]*\}|[^}])*))?\}"
)
MAX_NUMBER = 1e300
OUT_OF_RANGE_MESSAGE = "expected a finite number below 1e300"
_SURROGATE = re.compile("[\ud800-\udfff]")  # Half of a UTF-16 surrogate pair.
_STRING_TAG = "tag:yaml.org,2002:str"
_TIMESTAMP_TAG = "tag:yaml.org,2002:timestamp"
_NUMBER_TAGS = ("tag:yaml.org,2002:int", "tag:yaml.org,2002:float")
_SEXAGESIMAL_OR_OCTAL = re.compile(r".*:|[-+]?0\d")  # YAML 1.1 reads 1:30 as 90, and 010 as 8.


class UnexpandedEnviron(Mapping[str, str]):
    """A stand-in environment for a plan that is read but not run.

    `${NAME}` expands to `$NAME`, which has no braces that a template could read as a
    placeholder.
    """

    def __getitem__(self, name: str) -> str:
        """Return the text `$NAME` in place of the value of the variable `name`."""
        return f"${name}"

    def __iter__(self) -> Iterator[str]:
        return iter(())

    def __len__(self) -> int:
        return 0


class PlanNode(Struct):
    """A YAML node and its source location.

    Attributes:
        value: A scalar, a list of nodes or a dict of nodes.
        location: Where the node was written. An entry of a mapping has the location of its key.
        source_text: The text of a scalar before its variables were expanded. Empty if it has none.
        path: The path at which the user wrote the node. It does not change when the node is moved.
            None for a node that the user did not write.
        spelling: The text of a YAML scalar, such as "1.10" for the number 1.1.
    """

    value: Any
    location: SourceLocation
    source_text: str = ""
    path: OptionPath | None = None
    spelling: str | None = None

    def children(self) -> list[tuple[str | int, PlanNode]]:
        """Return the entries of a mapping or a list, each with its key or index."""
        if isinstance(self.value, dict):
            return list(self.value.items())
        return list(enumerate(self.value)) if isinstance(self.value, list) else []

    def child(self, key: str | int) -> PlanNode | None:
        """Return the entry with this key or index, if there is one."""
        if isinstance(self.value, dict):
            return self.value.get(str(key))
        if isinstance(self.value, list) and re.fullmatch(r"0|[1-9][0-9]{0,8}", str(key)):
            return self.value[int(key)] if int(key) < len(self.value) else None
        return None

    def record_paths(self, path: OptionPath = ()) -> None:
        """Store in this node and its descendants the key path at which the user wrote each one.

        Error messages use these paths even after the entries of a list are sorted or removed.
        """
        self.path = path
        for key, node in self.children():
            node.record_paths((*path, key))

    def locate_issue(
        self,
        path: OptionPath,
        message: str,
        code: OptionCode,
        variables: Mapping[tuple[str, str], str] | None = None,
    ) -> ValidationIssue:
        """Build a validation issue with the file and line of the plan value at `path`.

        The issue shows the path that the user wrote. Values of environment variables in `message`
        are replaced with `${NAME}`. A caller with many issues passes `collect_variables` as
        `variables`, which saves walking the plan for each.
        """
        if variables is None:
            variables = self.collect_variables()
        node = self
        written_path = path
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
        others = {
            (field, value): text
            for (field, value), text in variables.items()
            if len(value) >= MIN_SECRET_LENGTH
        }
        message = unexpand_variables(message, node.collect_variables() | others)
        return ValidationIssue(node.location, format_path(written_path), message, code)

    def to_builtins(self) -> Any:
        """Return the value as plain dicts, lists and scalars, without source locations."""
        if isinstance(self.value, dict):
            return {key: child.to_builtins() for key, child in self.value.items()}
        if isinstance(self.value, list):
            return [child.to_builtins() for child in self.value]
        return self.value

    def is_same_value(self, other: PlanNode) -> bool:
        """Return whether two nodes are interchangeable at any key of a plan.

        Their scalars must have the same type and spelling, because 1.10 is not the version 1.1.
        """
        if type(self.value) is not type(other.value):
            return False
        if isinstance(self.value, dict | list):
            own = dict(self.children())
            others = dict(other.children())
            return own.keys() == others.keys() and all(
                child.is_same_value(others[key]) for key, child in own.items()
            )
        if self.value is None:
            return True
        return self._spell() == other._spell()

    def _spell(self) -> str:
        if self.spelling is not None:
            return self.spelling
        return str(self.value).lower() if isinstance(self.value, bool) else str(self.value)

    def collect_variables(self, field: str = "") -> dict[tuple[str, str], str]:
        """Return `{(field path, expanded value): source text}` for values that use variables.

        The expanded value may be a secret, so the source text is displayed and saved instead.
        """
        if self.source_text:
            return {(field, str(self.value)): self.source_text}
        texts: dict[tuple[str, str], str] = {}
        for key, child in self.children():
            texts |= child.collect_variables(f"{field}.{key}")
        return texts


def _implied_keys(node: PlanNode) -> tuple[str | int, ...]:
    """Return the keys and indexes that the shorthand form of a plan value leaves out.

    A plan may write `x` for `[x]`, which leaves out the index 0. It may write a string `s` for
    `{name: s}` or `{fault: s}`, which leaves out that key. In an option's path, such a key or index
    refers to `node` itself.
    """
    if isinstance(node.value, str):
        return 0, "name", "fault"
    return () if isinstance(node.value, list) else (0,)


def find_variable_names(source_texts: Iterable[str]) -> list[str]:
    """Return the distinct names of the variables that `source_texts` refer to.

    >>> find_variable_names(["--bug=${BUG:-}", "${USER}:${PASSWORD}", "$${BUG}", "${BUG}"])
    ['BUG', 'USER', 'PASSWORD']
    """
    found = (match["name"] for text in source_texts for match in _VARIABLE.finditer(text))
    return list(dict.fromkeys(filter(None, found)))


def find_variable_defaults(source_texts: Iterable[str]) -> set[tuple[str, str]]:
    """Return `(name, default)` for each variable to which `source_texts` give a default.

    >>> find_variable_defaults(["--login=${USER}:${PASSWORD:-example}"])
    {('PASSWORD', 'example')}
    """
    matches = (match for text in source_texts for match in _VARIABLE.finditer(text))
    return {(match["name"], match["default"]) for match in matches if match["default"]}


def expand_in_template(source_text: str, environ: Mapping[str, str]) -> str:
    """Expand `${NAME}` in a template, escaping any braces in the variables' values.

    Such braces are then not read as placeholders. Braces in a `${NAME:-default}` are not escaped.
    """

    def substitute(match: re.Match[str]) -> str:
        if match["escaped"]:
            return "${"
        if match["name"] in environ:
            return protect_braces(environ[match["name"]])
        return match["default"] or ""

    return _VARIABLE.sub(substitute, source_text)


def expand_selected(source_text: str, values: Mapping[str, str | None]) -> str:
    """Expand only the variables in `values`. None stands for a variable that is not set.

    The result is source text again.

    >>> expand_selected("${USER}:${PASSWORD}@${HOST:-db}", {"USER": "${me}", "HOST": None})
    '$${me}:${PASSWORD}@db'
    """

    def substitute(match: re.Match[str]) -> str:
        if match["name"] not in values:
            return match[0]
        value = values[match["name"]]
        if value is None:
            value = match["default"] or ""
        return value.replace("${", "$${")

    return _VARIABLE.sub(substitute, source_text)


def unexpand_variables(text: str, variables: Mapping[tuple[str, str], str]) -> str:
    """Hide the values of environment variables in a message, because they may be secrets.

    Each expanded value in `text` is replaced with what the plan wrote, such as `${PASSWORD}`.
    `variables` comes from `PlanNode.collect_variables`.

    A short value such as `true` or `1` may also be an ordinary word of the message, so it is
    replaced only where the message quotes it. A default that is written in the plan is not a
    secret, and is left as it is.
    """
    for (_, value), source_text in variables.items():
        if value not in source_text:
            lookbehind = (
                r"(?<!\w)" if len(value) >= MIN_SECRET_LENGTH else r"(?:(?<=['\"])|(?<=got ))"
            )
            text = re.sub(
                rf"{lookbehind}{re.escape(value)}(?!\w)", source_text.replace("\\", r"\\"), text
            )
    return text


class FieldOverride(Struct, frozen=True):
    """A change to one field of a plan, such as `--set` makes.

    Attributes:
        flag: The flag as the user wrote it, for error messages.
        field: The dotted path of the field.
        text: The new value, as YAML.
        appends: Whether the value is added to the list in a top-level field.
        label: The name of the value, if the change selects a cell of a matrix.
    """

    flag: str
    field: str
    text: str
    appends: bool = False
    label: str = ""


def sort_issues(issues: Iterable[ValidationIssue]) -> list[ValidationIssue]:
    """Order issues by line, with flags last, and drop repetitions."""
    return sorted(
        dict.fromkeys(issues), key=lambda issue: (issue.location.line == 0, issue.location.line)
    )


def parse_yaml_file(
    path: Path, environ: Mapping[str, str], issues: list[ValidationIssue], derived_text: str = ""
) -> PlanNode:
    """Parse a YAML mapping into a tree, appending recoverable problems to `issues`.

    In values, `${NAME}` expands to a variable from `environ`, `${NAME:-default}` has a default, and
    `$${` is a literal `${`. If `derived_text` is given, it is parsed instead of the file's content,
    and locations have no line.

    Raises:
        PlanError: If the file is unreadable, is not YAML, or is not a mapping.
    """
    from weaklink.harness.plan.yaml_composer import compose_file

    node = compose_file(path, derived_text)
    if node is None:
        message = "the file is empty; a plan has at least `system` and `workload`"
        raise PlanError.from_location(SourceLocation(str(path)), message, OptionCode.MISSING_KEY)
    location = SourceLocation(str(path)) if derived_text else None
    with gc_paused():
        tree = _TreeBuilder(str(path), environ, issues, location).build(node)
    if not isinstance(tree.value, dict):
        message = f"expected a mapping (key: value), got {describe_value(tree.value)}"
        raise PlanError.from_location(tree.location, message, OptionCode.WRONG_TYPE)
    return PlanNode(tree.value, location or SourceLocation(str(path), 1))


def list_top_level_keys(path: Path) -> set[str]:
    """Return the keys of the YAML mapping in a regular file, if it has one."""
    import yaml

    from weaklink.harness.plan.yaml_composer import compose_file

    try:
        node = compose_file(path) if path.is_file() else None
    except PlanError:
        return set()
    entries = node.value if isinstance(node, yaml.MappingNode) else ()
    return {key.value for key, _ in entries if isinstance(key, yaml.ScalarNode)}


def build_tree(value: Any, field: str = "", depth: int = 0) -> PlanNode:
    """Build a tree from a plan that is given as Python mappings, lists and scalars.

    A class or function may stand in for a component's name, and becomes its import path. In
    recursive calls, `field` is the dotted path of `value`, and `depth` is its nesting level.

    Raises:
        PlanError: If a value is nested too deeply, is out of range or has an unsupported type.
    """
    location = SourceLocation("the plan")
    if depth > MAX_DEPTH:
        raise PlanError.from_location(location, TOO_DEEP_MESSAGE, OptionCode.INVALID_YAML)
    if isinstance(value, Mapping):
        children = {str(k): build_tree(v, f"{field}.{k}", depth + 1) for k, v in value.items()}
        return PlanNode(children, location)
    if isinstance(value, (list, tuple)):
        return PlanNode(
            [build_tree(v, f"{field}.{i}", depth + 1) for i, v in enumerate(value)], location
        )
    if is_out_of_range(value):
        raise PlanError(
            [ValidationIssue(location, field[1:], OUT_OF_RANGE_MESSAGE, OptionCode.OUT_OF_RANGE)]
        )
    if isinstance(value, (str, int, float, bool, NoneType)):
        return PlanNode(value, location)
    try:
        return PlanNode(plugin_import_path(value), location)
    except ValueError as error:
        issue = ValidationIssue(location, field[1:], str(error), OptionCode.WRONG_TYPE)
        raise PlanError([issue]) from None


def is_out_of_range(value: Any) -> bool:
    """Return whether `value` is NaN, infinite or an unreasonably large number."""
    return isinstance(value, (int, float)) and not abs(value) < MAX_NUMBER  # Also true for NaN.


def parse_override(
    override: FieldOverride, environ: Mapping[str, str], issues: list[ValidationIssue]
) -> PlanNode | None:
    """Return the new value of an override, or None if it is not YAML.

    Variables are expanded from `environ`, as in the file. Problems are appended to `issues`.
    """
    import yaml

    from weaklink.harness.plan.yaml_composer import compose_document

    location = SourceLocation(override.flag)
    try:
        node = compose_document(override.text.encode(errors="surrogateescape"))
    except yaml.YAMLError as error:
        detail = getattr(error, "problem", None) or getattr(error, "reason", None) or str(error)
        issues.append(
            ValidationIssue(
                location, override.field, f"not a YAML value: {detail}", OptionCode.INVALID_YAML
            )
        )
        return None
    value = _TreeBuilder(override.flag, environ, issues, location).build(node) if node else None
    new = (
        PlanNode(None, location)
        if value is None
        else PlanNode(value.value, location, value.source_text, spelling=value.spelling)
    )
    new.record_paths(tuple(override.field.split(".")))
    return new


def apply_override(
    tree: PlanNode,
    override: FieldOverride,
    environ: Mapping[str, str],
    issues: list[ValidationIssue],
) -> None:
    """Change `tree` in place. The other arguments are those of `parse_override`."""
    new = parse_override(override, environ, issues)
    if new is None:
        return
    if override.appends and (old := tree.child(override.field)) and old.value is not None:
        items = old.value if isinstance(old.value, list) else [old]
        new = PlanNode([*items, new], old.location, path=old.path)
    set_field(tree, override.field, new, issues)


def set_field(tree: PlanNode, field: str, new: PlanNode, issues: list[ValidationIssue]) -> None:
    """Set the value at a dotted path, creating any missing parents, or append to `issues`."""
    if problem := _set_at_path(tree, field.split("."), new, new.location):
        issues.append(ValidationIssue(new.location, field, problem, OptionCode.UNKNOWN_KEY))


def _set_at_path(
    tree: PlanNode, parts: list[str], new: PlanNode, location: SourceLocation
) -> str | None:
    """Set the node at the path `parts` to `new`. Return an error message, or None."""
    node = tree
    for i, part in enumerate(parts):
        _expand_shorthand(node, parts[:i])
        is_last = i == len(parts) - 1
        if isinstance(node.value, list):
            if not part.isdecimal() or int(part) >= len(node.value):
                parent_path = ".".join(parts[:i])
                return (
                    f"there is no entry {part!r} in {parent_path}, which has {len(node.value)} "
                    "entries (numbered from 0)"
                )
            if is_last:
                node.value[int(part)] = new
            node = node.value[int(part)]
        elif isinstance(node.value, dict):
            if is_last:
                node.value[part] = new
            implicit = PlanNode(None, location, path=tuple(parts[: i + 1]))
            node = node.value.setdefault(part, implicit)
        else:
            return f"{'.'.join(parts[:i])} is {describe_value(node.value)}, not a mapping or a list"
    return None


def _expand_shorthand(node: PlanNode, path: list[str]) -> None:
    """Turn `node` into a container, so that an override can set a key inside it.

    A bare name such as `system: zookeeper` becomes `{name: zookeeper}`. A missing value becomes an
    empty mapping, or an empty list for `nemesis`.
    """
    if node.value is None:
        node.value = [] if path == ["nemesis"] else {}
    elif isinstance(node.value, str) and path in (["system"], ["workload"]):
        node.value = {"name": _move_scalar(node)}
    elif isinstance(node.value, str) and len(path) == 2 and path[0] == "nemesis":
        node.value = {"fault": _move_scalar(node)}


def _move_scalar(node: PlanNode) -> PlanNode:
    """Return a copy of a scalar, and make `node` forget how that scalar was written."""
    scalar = copy(node)
    node.source_text = ""
    node.spelling = None
    return scalar


class _TreeBuilder:
    """Converts PyYAML nodes to PlanNodes, and collects the issues that it finds.

    `source` is the file's name. Problems are appended to `issues`. If `location` is given, as for a
    `--set` flag, it replaces the file and line of every value.
    """

    def __init__(
        self,
        source: str,
        environ: Mapping[str, str],
        issues: list[ValidationIssue],
        location: SourceLocation | None = None,
    ) -> None:
        import yaml

        self.loader = yaml.SafeLoader("")
        self.source = source
        self.environ = environ
        self.issues = issues
        self.fixed_location = location
        self.value_count = 0
        self.character_count = 0
        # The enclosing nodes, to detect an alias that refers to one of them.
        self.ancestor_ids: list[int] = []

    def build(
        self, node: yaml.Node, field: str = "", location: SourceLocation | None = None
    ) -> PlanNode:
        """Convert a PyYAML node and its descendants to a PlanNode. `field` is its dotted path."""
        import yaml

        location = location or self.locate(node)
        if id(node) in self.ancestor_ids:
            return self.report_issue(location, field, "refers to itself")
        self.enter(node, location)
        if isinstance(node, yaml.MappingNode):
            result = self.build_mapping(node, field, location)
        elif isinstance(node, yaml.SequenceNode):
            result = self.build_sequence(node, field, location)
        else:
            assert isinstance(node, yaml.ScalarNode)
            result = self.build_scalar(node, field, location)
        self.ancestor_ids.pop()
        return result

    def enter(self, node: yaml.Node, location: SourceLocation) -> None:
        """Push a YAML node on the ancestor stack, enforcing the plan's depth and size limits."""
        if len(self.ancestor_ids) == MAX_DEPTH:
            raise PlanError.from_location(location, TOO_DEEP_MESSAGE, OptionCode.INVALID_YAML)
        self.count(1, len(node.value) if isinstance(node.value, str) else 0, location)
        self.ancestor_ids.append(id(node))

    def count(self, values: int, characters: int, location: SourceLocation) -> None:
        """Add to the size of the expanded document, and raise PlanError if it exceeds a limit."""
        self.value_count += values
        self.character_count += characters
        if self.value_count > MAX_YAML_VALUES:
            message = TOO_MANY_VALUES_MESSAGE
        elif self.character_count > MAX_YAML_CHARACTERS:
            message = f"it has more than {MAX_YAML_CHARACTERS:,} characters, with aliases expanded"
        else:
            return
        raise PlanError.from_location(location, message, OptionCode.INVALID_YAML)

    def locate(self, node: yaml.Node) -> SourceLocation:
        """Return the file and line of a YAML node, or the command-line flag that it came from."""
        return self.fixed_location or SourceLocation(self.source, node.start_mark.line + 1)

    def report_issue(
        self,
        location: SourceLocation,
        field: str,
        message: str,
        code: OptionCode = OptionCode.INVALID_YAML,
    ) -> PlanNode:
        """Record a validation issue, and return a null node to stand in for the invalid value."""
        self.issues.append(ValidationIssue(location, field, message, code))
        return PlanNode(None, location)

    def build_mapping(
        self, node: yaml.MappingNode, field: str, location: SourceLocation
    ) -> PlanNode:
        """Convert a YAML mapping to a PlanNode, and report duplicate or non-string keys."""
        import yaml

        children: dict[str, PlanNode] = {}
        for key_node, value_node in self.resolve_entries(node, field, location):
            key_location = self.locate(key_node)
            if not isinstance(key_node, yaml.ScalarNode):
                self.report_issue(
                    key_location, field, "a key must be a string, not a list or a mapping"
                )
                continue
            key = key_node.value
            self.count(0, len(key), key_location)
            child_field = f"{field}.{key}" if field else key
            if key in children:
                message = f"this key is given twice, first at {children[key].location}"
                self.report_issue(key_location, child_field, message, OptionCode.DUPLICATE_KEY)
                continue
            children[key] = self.build(value_node, child_field, key_location)
        return PlanNode(children, location)

    def resolve_entries(
        self, node: yaml.MappingNode, field: str, location: SourceLocation
    ) -> list[tuple[yaml.Node, yaml.Node]]:
        """Return a mapping's entries, plus those merged with `<<` that it does not override."""
        import yaml

        entries: list[tuple[yaml.Node, yaml.Node]] = []
        sources: list[yaml.Node] = []
        for key, value in node.value:
            if key.tag == "tag:yaml.org,2002:merge":
                sources += value.value if isinstance(value, yaml.SequenceNode) else [value]
            else:
                entries.append((key, value))
        if not sources:
            return entries

        names = {key.value for key, _ in entries if isinstance(key, yaml.ScalarNode)}
        for source in sources:  # An earlier one takes precedence.
            self.enter(source, location)
            if not isinstance(source, yaml.MappingNode) or id(source) in self.ancestor_ids[:-1]:
                self.report_issue(location, field, "`<<` must refer to another mapping")
            else:
                merged = self.resolve_entries(source, field, location)
                self.count(len(merged), 0, location)
                entries += [
                    (key, value)
                    for key, value in merged
                    if not (isinstance(key, yaml.ScalarNode) and key.value in names)
                ]
                names.update(key.value for key, _ in merged if isinstance(key, yaml.ScalarNode))
            self.ancestor_ids.pop()
        return entries

    def build_sequence(
        self, node: yaml.SequenceNode, field: str, location: SourceLocation
    ) -> PlanNode:
        """Convert a YAML list to a PlanNode. `field` is its dotted path in the plan."""
        children = [self.build(child, f"{field}.{i}") for i, child in enumerate(node.value)]
        return PlanNode(children, location)

    def build_scalar(self, node: yaml.ScalarNode, field: str, location: SourceLocation) -> PlanNode:
        """Convert a YAML scalar to a PlanNode, after expanding its `${NAME}` variables."""
        import yaml

        text = self.expand_variables(node.value, field, location)
        if surrogate := _SURROGATE.search(text):
            return self.report_issue(
                location, field, f"{surrogate[0]!r} is a UTF-16 surrogate, not a character"
            )
        has_variables = "$" in node.value and any(
            match["name"] for match in _VARIABLE.finditer(node.value)
        )
        source_text = node.value if has_variables else ""
        tag = node.tag
        if text != node.value and not node.style:
            resolve: Callable[..., str] = self.loader.resolve
            tag = resolve(yaml.ScalarNode, text, (True, False))
        if tag == _STRING_TAG:  # The most common case needs no conversion.
            return PlanNode(text, location, source_text, spelling=text)
        if tag == _TIMESTAMP_TAG or (tag in _NUMBER_TAGS and _SEXAGESIMAL_OR_OCTAL.match(text)):
            return PlanNode(text, location, source_text)
        try:
            value = self.loader.construct_object(yaml.ScalarNode(tag, text, node.start_mark))
        except (yaml.YAMLError, ValueError) as error:
            return self.report_issue(location, field, getattr(error, "problem", None) or str(error))
        if is_out_of_range(value):
            return self.report_issue(
                location, field, f"{OUT_OF_RANGE_MESSAGE}, got {text[:20]}", OptionCode.OUT_OF_RANGE
            )
        return PlanNode(value, location, source_text, spelling=text)

    def expand_variables(self, text: str, field: str, location: SourceLocation) -> str:
        """Replace each `${NAME}` in `text` from the environment, and report unset variables."""
        if "$" not in text:
            return text

        def substitute(match: re.Match[str]) -> str:
            if match["escaped"]:
                return "${"
            name = match["name"]
            default = match["default"]
            if name not in self.environ and default is None:
                message = f"the environment has no variable {name!r}"
                self.report_issue(location, field, message, OptionCode.UNSET_VARIABLE)
            return self.environ.get(name, default or "")

        return _VARIABLE.sub(substitute, text)
