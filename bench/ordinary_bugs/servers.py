"""The servers of the benchmark and their cases."""

from __future__ import annotations

from collections.abc import Iterable
from fnmatch import fnmatchcase
from pathlib import Path

import msgspec
from msgspec import Struct

HERE = Path(__file__).parent
TABLE_NAME = "cases.yaml"


class BenchmarkError(Exception):
    """A server cannot be loaded or built."""


class Edit(Struct, frozen=True, forbid_unknown_fields=True):
    """A replacement of text in a library. `file` begins with the import path of its Go package."""

    file: str
    old: str
    new: str

    def apply(self, source: str) -> str:
        """Return the edited `source`. Raise BenchmarkError unless `old` occurs exactly once."""
        if (count := source.count(self.old)) != 1:
            raise BenchmarkError(f"{self.file} must contain `{self.old}` once, not {count} times")
        return source.replace(self.old, self.new)


class Case(Struct, frozen=True):
    """A broken or correct variant of a server, and how to test it.

    Attributes:
        name: The name of the variant.
        is_broken: Whether the test should fail.
        plan: The plan's path in the server's directory.
        overrides: The values of `--set`.
        edit: The bug to plant in a library.
    """

    name: str
    is_broken: bool
    plan: str
    overrides: tuple[str, ...] = ()
    edit: Edit | None = None


class Server(Struct, frozen=True):
    """A directory with a server and its plans.

    Attributes:
        directory: Its absolute path.
        cases: The variants to test.
        programs: The programs that must be installed.
        go_packages: The Go packages that must be installed, which edits may change.
        build: The command that builds the server, if it needs one.
        mode_key: The plan key that selects its modes, if it has any.
    """

    directory: Path
    cases: tuple[Case, ...]
    programs: tuple[str, ...] = ()
    go_packages: tuple[str, ...] = ()
    build: tuple[str, ...] = ()
    mode_key: str = ""

    @property
    def name(self) -> str:
        """The name of the directory."""
        return self.directory.name


class _Row(Struct, forbid_unknown_fields=True):
    plan: str
    edit: Edit | None = None


class _Table(Struct, forbid_unknown_fields=True):
    """The contents of cases.yaml. `mode_key` is the plan key that gets the name of the case."""

    broken: dict[str, _Row]
    correct: dict[str, _Row]
    programs: tuple[str, ...] = ()
    go_packages: tuple[str, ...] = ()
    build: tuple[str, ...] = ()
    mode_key: str = ""


def list_bundled_servers() -> list[str]:
    """Return the names of the servers in this package."""
    return sorted(path.parent.name for path in HERE.glob(f"*/{TABLE_NAME}"))


def load_server(name: str, pattern: str = "*") -> Server:
    """Load a bundled server or a directory, with the cases whose names match the glob `pattern`."""
    directory = HERE / name if name in list_bundled_servers() else Path(name).resolve()
    if (directory / TABLE_NAME).exists():
        server = _load_table(directory)
    elif cases := cases_from_file_names(path.name for path in directory.glob("*.yaml")):
        server = Server(directory, cases)
    else:
        raise BenchmarkError(
            f"{name} is neither a server ({', '.join(list_bundled_servers())}) "
            "nor a directory with plans named b*.yaml or c*.yaml"
        )
    selected = tuple(case for case in server.cases if fnmatchcase(case.name, pattern))
    return msgspec.structs.replace(server, cases=selected)


def cases_from_file_names(names: Iterable[str]) -> tuple[Case, ...]:
    """Return a case for each plan whose name begins with `b` (broken) or `c` (correct)."""
    return tuple(
        Case(Path(name).stem, name.startswith("b"), name, ("nemesis=standard",))
        for name in sorted(names)
        if name.startswith(("b", "c"))
    )


def _load_table(directory: Path) -> Server:
    path = directory / TABLE_NAME
    try:
        table = msgspec.yaml.decode(path.read_bytes(), type=_Table)
    except msgspec.DecodeError as error:
        raise BenchmarkError(f"{path}: {error}") from error
    cases = tuple(
        Case(
            name,
            is_broken,
            plan=f"plans/{row.plan}.yaml",
            overrides=(f"{table.mode_key}={name}",) if table.mode_key else (),
            edit=row.edit,
        )
        for is_broken, rows in ((True, table.broken), (False, table.correct))
        for name, row in rows.items()
    )
    return Server(directory, cases, table.programs, table.go_packages, table.build, table.mode_key)
