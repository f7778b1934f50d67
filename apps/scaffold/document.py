"""Load an OpenAPI document, resolve its references, and locate its errors."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any
from urllib.parse import urljoin, urlsplit
from urllib.request import url2pathname

import regex
import yaml
from jsonschema.exceptions import best_match
from openapi_spec_validator import schemas
from referencing import Registry, Resource
from referencing.exceptions import Unresolvable

from weaklink.harness.base.errors import SourceLocation, UserError, truncate_middle

DOCUMENT_SUFFIXES = (".json", ".yaml", ".yml")
MAX_VALUES = 3_000_000  # Per file. A YAML alias counts each time that it is used.
MAX_REFERENCE_CHAIN = 50
_VALIDATORS: Mapping[str, Any] = {
    "2.0": schemas.openapi_v2_schema_validator,
    "3.0": schemas.openapi_v30_schema_validator,
    "3.1": schemas.openapi_v31_schema_validator,
    "3.2": schemas.openapi_v32_schema_validator,
}
_YAML_LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_NUMBER_TAGS = {"tag:yaml.org,2002:int": int, "tag:yaml.org,2002:float": float}
_LITERAL_KEY = re.compile("examples?|const|enum|x-.*")  # Its value is data, not a schema.

KeyPath = tuple[str | int, ...]


class InvalidDocumentError(UserError):
    """An OpenAPI document, or a part of it, cannot be used. The message says where."""


class _SourceFile:
    """One JSON or YAML file of a document.

    Attributes:
        data: The contents, in which each `$ref` is a `_Reference`.
        mistakes: The keys and description of each duplicate key and invalid pattern.
    """

    def __init__(self, path: Path) -> None:
        """Read and parse the file. Raises InvalidDocumentError."""
        self.path = path
        self.uri = path.absolute().as_uri()
        self.mistakes: list[tuple[KeyPath, str]] = []
        self._value_count = 0
        self._tree: yaml.Node | None = None
        try:
            self._text = path.read_text("utf-8-sig")
            self.data = self._convert(self._parse(), ())
        except OSError as error:
            raise self._error(f"cannot read the file: {error.strerror}") from None
        except UnicodeDecodeError:
            raise self._error("the file is not UTF-8 text") from None
        except RecursionError:
            raise self._error("lists and mappings are nested too deeply") from None

    def error_at(self, keys: KeyPath, message: str) -> InvalidDocumentError:
        """Return an error with the line and the keys of a value."""
        prefix = ".".join(map(str, keys))
        return self._error(f"{prefix}: {message}" if prefix else message, self._find_line(keys))

    def _error(self, message: str, line: int = 0) -> InvalidDocumentError:
        location = SourceLocation(str(self.path), line)
        return InvalidDocumentError(f"{location}: {message}", path=location.source, line=line)

    def _parse(self) -> Any:
        """Return the file's data if it is JSON, and otherwise its tree of YAML nodes."""
        try:
            return json.loads(self._text, parse_constant=str, object_pairs_hook=_JsonObject)
        except json.JSONDecodeError as error:
            if self.path.suffix == ".json":
                raise self._error(f"invalid JSON: {error.msg}", error.lineno) from None
        try:
            self._tree = yaml.compose(self._text, _YAML_LOADER)
        except yaml.MarkedYAMLError as error:
            line = error.problem_mark.line + 1 if error.problem_mark else 0
            raise self._error(f"invalid YAML: {error.problem}", line) from None
        except yaml.YAMLError as error:
            raise self._error(f"invalid YAML: {str(error).splitlines()[0]}") from None
        return self._tree

    def _convert(self, value: Any, keys: KeyPath) -> Any:
        """Convert parsed data or a YAML node to JSON data, and mark its references."""
        self._value_count += 1
        if self._value_count > MAX_VALUES:
            raise self._error(f"the file has more than {MAX_VALUES:,} values")
        if isinstance(value, yaml.ScalarNode):
            value = _convert_scalar(value)
        elif isinstance(value, yaml.MappingNode):
            self._note_duplicates((str(key.value) for key, _ in value.value), keys)
            value = _merge_entries(value)
        elif isinstance(value, _JsonObject):
            self._note_duplicates((key for key, _ in value.entries), keys)
            value = dict(value.entries)
        elif isinstance(value, yaml.SequenceNode):
            value = value.value

        if isinstance(value, dict):
            return {key: self._convert(item, (*keys, key)) for key, item in value.items()}
        if isinstance(value, list):
            return [self._convert(item, (*keys, index)) for index, item in enumerate(value)]
        if isinstance(value, str) and keys[-1:] == ("$ref",):
            reference = _Reference(value)
            reference.file = self
            reference.keys = keys
            return reference
        if isinstance(value, str) and keys[-1:] == ("pattern",):
            self._check_pattern(value, keys)
        return value

    def _note_duplicates(self, names: Iterable[str], keys: KeyPath) -> None:
        for name, count in Counter(names).items():
            if count > 1 and name != "<<":
                self.mistakes.append(((*keys, name), "duplicate key; only this last value is used"))

    def _check_pattern(self, pattern: str, keys: KeyPath) -> None:
        if keys[-2:-1] == ("default",) or any(_LITERAL_KEY.fullmatch(str(key)) for key in keys):
            return
        try:
            regex.compile(pattern)
        except regex.error as error:
            self.mistakes.append((keys, f"cannot parse the regular expression: {error}"))

    def _find_line(self, keys: KeyPath) -> int:
        """Return the line of the value at `keys` or of its nearest parent, or 0 if unknown."""
        try:
            node = self._tree = self._tree or yaml.compose(self._text, _YAML_LOADER)
        except yaml.YAMLError:  # Not all JSON is YAML 1.1.
            return 0
        line = 0
        for key in keys:
            if isinstance(node, yaml.MappingNode):
                entries = [(name, value) for name, value in node.value if name.value == key]
                if not entries:
                    break
                key_node, node = entries[-1]  # Of duplicate keys, the last one counts.
                line = key_node.start_mark.line
            elif isinstance(node, yaml.SequenceNode) and isinstance(key, int):
                node = node.value[key]
                line = node.start_mark.line
        return line + 1


class _JsonObject:
    """The entries of a JSON object, including those with duplicate keys."""

    def __init__(self, entries: list[tuple[str, Any]]) -> None:
        self.entries = entries


class _Reference(str):
    """The value of a `$ref`, and where it was written."""

    file: _SourceFile
    keys: KeyPath


def _convert_scalar(node: yaml.ScalarNode) -> Any:
    """Read a scalar as OpenAPI requires: dates and words such as `no` are strings."""
    if node.tag in _NUMBER_TAGS:
        try:
            return _NUMBER_TAGS[node.tag](node.value)
        except ValueError:
            return node.value
    if node.tag == "tag:yaml.org,2002:bool":
        return {"true": True, "false": False}.get(node.value.lower(), node.value)
    return None if node.tag == "tag:yaml.org,2002:null" else node.value


def _merge_entries(node: yaml.MappingNode) -> dict[str, yaml.Node]:
    """Return the entries of a mapping by their keys as text, including those of `<<` keys."""
    entries: dict[str, yaml.Node] = {}
    for key, value in node.value:
        if key.tag != "tag:yaml.org,2002:merge":
            entries[str(key.value)] = value
            continue
        for merged in value.value if isinstance(value, yaml.SequenceNode) else [value]:
            if isinstance(merged, yaml.MappingNode):
                entries = _merge_entries(merged) | entries
    return entries


class OpenApiDocument:
    """An OpenAPI 3 or Swagger 2.0 document.

    Attributes:
        data: The contents of the main file. Only its version and `paths` are known to be valid.
        version: The major and minor version of the specification, such as "3.1".
    """

    def __init__(self, path: Path) -> None:
        """Read a JSON or YAML file.

        Raises:
            InvalidDocumentError: If it is not an OpenAPI document of a supported version.
        """
        self._file = _SourceFile(path)
        self._files = [self._file]
        self._registry: Registry[Any] = Registry().with_resource(
            self._file.uri, Resource.opaque(self._file.data)
        )
        self.data = as_mapping(self._file.data)
        key = "swagger" if "swagger" in self.data else "openapi"
        if key not in self.data:
            raise self.error_at((), "not an OpenAPI document: it has no `openapi` or `swagger` key")
        self.version = ".".join(str(self.data[key]).split(".")[:2])
        if self.version not in _VALIDATORS:
            message = f"unsupported version {self.data[key]!r}; expected {', '.join(_VALIDATORS)}"
            raise self.error_at((key,), message)
        if not as_mapping(self.data.get("paths")):
            raise self.error_at(("paths",), "expected a mapping with at least one path")

    def error_at(self, keys: KeyPath, message: str) -> InvalidDocumentError:
        """Return an error about the value at `keys` in the main file."""
        return self._file.error_at(keys, message)

    @property
    def security_schemes(self) -> Mapping[str, Any]:
        """The declared security schemes by name. Each may be a reference."""
        declared = as_mapping(self.data.get("components")).get("securitySchemes")
        return as_mapping(declared or self.data.get("securityDefinitions"))

    def find_mistakes(self) -> Iterator[InvalidDocumentError]:
        """Yield duplicate keys, invalid patterns and uses of undefined security schemes.

        The JSON Schema of the specification detects none of these. Only the files that have been
        read so far are included.
        """
        for file in self._files:
            yield from (file.error_at(keys, message) for keys, message in file.mistakes)

        owners: dict[KeyPath, Any] = {(): self.data}
        for path, item in self.data["paths"].items():
            owners |= {
                ("paths", path, method): operation for method, operation in as_mapping(item).items()
            }
        known = set(self.security_schemes)
        for keys, owner in owners.items():
            for index, requirement in enumerate(as_list(as_mapping(owner).get("security"))):
                for name in sorted(as_mapping(requirement).keys() - known):
                    known.add(name)
                    message = "undefined security scheme; the plan sends no credentials for it"
                    yield self.error_at((*keys, "security", index, name), message)

    def find_violations(self) -> Iterator[InvalidDocumentError]:
        """Yield the places where the main file violates the JSON Schema of the specification.

        This does not follow references. The library's full validation would download remote ones.
        """
        for error in _VALIDATORS[self.version].iter_errors(self.data):
            cause = best_match([error])
            message = re.sub(r"^[{\[].*[}\]] (?=is |does |has )", "the value ", cause.message)
            if match := re.match("(.*) (do|does) not match any of the regexes", message):
                message = f"unknown {'key' if match[2] == 'does' else 'keys'} {match[1]}"
            message = message.replace("under any of the given schemas", "here")
            yield self.error_at(tuple(cause.absolute_path), truncate_middle(message, 160))

    def resolve(self, value: Any) -> Mapping[str, Any]:
        """Return the object that `value` is or refers to. Any other value gives an empty mapping.

        Keys next to a `$ref` take precedence over those of its target.

        Raises:
            InvalidDocumentError: If a reference is dangling, circular or remote.
        """
        resolved = as_mapping(value)
        for _ in range(MAX_REFERENCE_CHAIN):
            reference = resolved.get("$ref")
            if not isinstance(reference, _Reference):
                return resolved
            siblings = {key: item for key, item in resolved.items() if key != "$ref"}
            resolved = {**as_mapping(self._look_up(reference)), **siblings}
        assert isinstance(reference, _Reference)
        raise reference.file.error_at(reference.keys, f"{reference!r} refers to itself")

    def _look_up(self, reference: _Reference) -> Any:
        """Return the target of a reference, reading its file if that is a local one."""
        try:
            uri = urljoin(reference.file.uri, reference)
            url = urlsplit(uri)
            file_uri = uri.partition("#")[0]
            if url.scheme != "file" or url.netloc:
                message = (
                    f"{reference!r} is remote, and Weaklink does not download references. Save it "
                    "next to the document, and refer to that file"
                )
                raise reference.file.error_at(reference.keys, message)
            path = Path(url2pathname(url.path))
            if (
                file_uri not in self._registry
                and path.suffix in DOCUMENT_SUFFIXES
                and path.is_file()
            ):
                self._files.append(_SourceFile(path))
                resource = Resource.opaque(self._files[-1].data)
                self._registry = self._registry.with_resource(file_uri, resource)
            return self._registry.resolver().lookup(uri).contents
        except (Unresolvable, ValueError, TypeError):  # A malformed URL or JSON pointer.
            raise reference.file.error_at(reference.keys, f"{reference!r} does not exist") from None


def as_mapping(value: Any) -> Mapping[str, Any]:
    """Return `value` if it is a mapping, and otherwise an empty one."""
    return value if isinstance(value, Mapping) else {}


def as_list(value: Any) -> list[Any]:
    """Return `value` if it is a list, and otherwise an empty one."""
    return value if isinstance(value, list) else []
