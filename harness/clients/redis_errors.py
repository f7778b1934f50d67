"""The errors of the Redis protocol after which a command has certainly not been executed.

Any other error leaves the outcome unknown. A proxy reports its own timeout as `ERR`, and a script
can fail, or return an error, after it has written.
"""

from __future__ import annotations

import re

# How each such error starts, and its error tag.
_REJECTIONS = {
    # `processCommand` in server.c of Redis and Valkey sends these in place of calling the command.
    "ERR unknown command": "unsupported",
    "ERR wrong number of arguments": "unsupported",
    "NOAUTH": "refused",
    "NOPERM": "refused",
    "OOM": "no-memory",
    "MISCONF": "unavailable",
    "NOREPLICAS": "refused",
    "READONLY": "not-leader",
    "MASTERDOWN": "unavailable",
    "LOADING": "unavailable",
    "BUSY": "busy",
    # So it does with these, through `clusterRedirectClient` in cluster.c.
    "MOVED": "not-leader",
    "ASK": "not-leader",
    "TRYAGAIN": "unavailable",
    "CLUSTERDOWN": "unavailable",
    "CROSSSLOT": "refused",
    # `execCommand` in multi.c discards the transaction.
    "EXECABORT": "refused",
    # There is no script to run, or `scriptPrepareForRun` in script.c does not start it.
    "NOSCRIPT": "refused",
    "ERR Can not run script with write flag on readonly replica": "not-leader",
}
# Redis adds the location to an error that interrupted a script, and does not undo its writes.
_SCRIPT_LOCATION = re.compile(r"user_script|user_function")


def find_rejection_tag(message: str) -> str | None:
    """Return an error tag if an error reply shows that the command had no effect, or else None.

    >>> [find_rejection_tag(each) for each in ("BUSY now", "BUSYKEY now", "ERR Timed out")]
    ['busy', None, None]
    """
    if _SCRIPT_LOCATION.search(message):
        return None
    words = f"{message} "
    return next((tag for start, tag in _REJECTIONS.items() if words.startswith(f"{start} ")), None)
