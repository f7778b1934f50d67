"""Tell the user which of the shell's variables a failed command did not get."""

from __future__ import annotations

import re
from collections.abc import Collection

MAX_LISTED_NAMES = 12
_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
# Shells, terminals and desktops set these. They only affect the order of the list.
_ROUTINE_NAME = re.compile(
    r"(_|XDG_|LC_|SSH_|TERM|DBUS_|GNOME_|KDE_|GTK_|QT_|VSCODE_|TMUX|LESS|LS_|GIT|WEAKLINK_).*"
    r"|(OLD)?PWD|SHELL|SHLVL|HOSTNAME|COLORTERM|EDITOR|VISUAL|PAGER|MAIL|LANGUAGE|PS\d"
)
_SETTING_NAME = re.compile(
    r"(^|_)(TEST|E2E|ENV|SETTINGS|URL|HOST|PORT|USER(NAME)?|EMAIL|PASSWORD|TOKEN|KEY|SECRET)(_|$)"
)


def describe_withheld(names: Collection[str], evidence: str) -> str:
    """List variables, starting with those that the command most likely needs.

    Args:
        names: The names of the withheld variables.
        evidence: The command's arguments, source code and output.

    Returns:
        The list and how to pass a variable, or "" if there are none.
    """
    mentioned = set(_NAME.findall(evidence)) - {"_"}

    def rank(name: str) -> tuple[bool, bool, bool, str]:
        is_routine = bool(_ROUTINE_NAME.fullmatch(name))
        return name not in mentioned, is_routine, not _SETTING_NAME.search(name), name

    ranked = sorted(filter(_NAME.fullmatch, names), key=rank)
    if not ranked:
        return ""
    listed = ", ".join(ranked[:MAX_LISTED_NAMES])
    if len(ranked) > MAX_LISTED_NAMES:
        listed += f" and {len(ranked) - MAX_LISTED_NAMES} more"
    example = ranked[0] if ranked[0] in mentioned else "NAME"
    return (
        f"These variables of your shell were withheld from the command: {listed}.\n"
        f"To pass one, add --set 'workload.environment.{example}=${{{example}}}' before the `--`, "
        "or add it to the workload's `environment` in the plan."
    )
