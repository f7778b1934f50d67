"""Makes the view of the machine's files that a world's programs have (fs_isolation.py):
`overlay_main.py STORE KEPT... -- COVERED...`. Changes in covered folders go to the store, and those
that are kept stay real. It prints why a folder is not covered, a line each, and holds the view
until its input ends.

It is a program of its own, with little to import: only a process with one thread gets the rights.
"""

import ctypes
import os
import sys

MOUNTS, USERS = 0x00020000, 0x10000000  # CLONE_NEWNS, CLONE_NEWUSER
BIND, PRIVATE = 0x1000 | 0x4000, 0x40000 | 0x4000  # with all mounts below


def main() -> None:
    """Cover, say what came of it, and wait."""
    store, *words = sys.argv[1:]
    kept, covered = words[: words.index("--")], words[words.index("--") + 1 :]
    try:
        _cover(store, kept, covered, ",userxattr" if _leave() else "")
    except OSError as error:
        os.write(1, os.fsencode(f"/\0this machine gives no namespaces ({error})\n"))
        return
    os.close(1)
    os.read(0, 1)


def _leave() -> bool:
    """Have mounts of our own. Whether that took a user namespace."""
    user, group, is_user = os.geteuid(), os.getegid(), False
    try:
        _call("unshare", MOUNTS)
    except OSError:
        _call("unshare", USERS | MOUNTS)
        is_user = True
        maps = {"setgroups": "deny", "uid_map": f"{user} {user} 1", "gid_map": f"{group} {group} 1"}
        for name, text in maps.items():
            with open(f"/proc/self/{name}", "w") as file:
                file.write(text)
    _call("mount", None, b"/", None, PRIVATE, None)
    return is_user


def _cover(store: str, kept: list[str], covered: list[str], more: str) -> None:
    at = {path: f"/proc/self/fd/{os.open(path, os.O_PATH)}" for path in (store, *kept, *covered)}
    for number, folder in enumerate(covered):
        upper, work = f"{at[store]}/{number}", f"{at[store]}/{number}.work"
        os.mkdir(work)
        os.mkdir(upper)
        os.chmod(upper, os.stat(folder).st_mode)
        options = f"lowerdir={at[folder]},upperdir={upper},workdir={work},volatile{more}"
        try:
            _call("mount", b"overlay", os.fsencode(folder), b"overlay", 0, options.encode())
        except OSError as error:
            os.write(1, os.fsencode(f"{folder}\0no overlay can be mounted: {error.strerror}\n"))
    for folder in kept:
        _call("mount", at[folder].encode(), os.fsencode(folder), None, BIND, None)


def _call(name: str, *given: object) -> None:
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*given):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), name)


if __name__ == "__main__":
    main()
