"""The file operations of programs, and the triggers that they fire.

Each start of a watched node loads this module, so it imports only the standard library.
"""

from __future__ import annotations

from fnmatch import fnmatchcase
from typing import NamedTuple

SYNCS = "syncs"
RENAMES = "renames"
CREATES = "creates"
DELETES = "deletes"
RARE = "rare"  # In place of a glob, it matches any file. `TriggerSet` then selects the rare events.


class FileOperation(NamedTuple):
    """An operation on `path`, relative to the data directory. Only a rename has an `old_path`."""

    verb: str
    path: str
    old_path: str = ""

    def fires(self, trigger: str) -> bool:
        """Return whether the operation matches a trigger. A rename also creates its new name.

        >>> rename = FileOperation("renames", "snap/7.snap", "snap/7.tmp")
        >>> [rename.fires(text) for text in ("renames *.tmp", "creates 7.*", "creates *.tmp")]
        [True, True, False]
        """
        verb, _, glob = trigger.partition(" ")
        if verb == CREATES and self.verb == RENAMES:
            return matches_glob(self.path, glob)
        if verb != self.verb:
            return False
        return any(matches_glob(path, glob) for path in (self.path, self.old_path) if path)


def matches_glob(path: str, glob: str) -> bool:
    """Return whether a glob matches the whole path, or only the file's name."""
    return glob == RARE or fnmatchcase(path, glob) or fnmatchcase(path.rpartition("/")[2], glob)
