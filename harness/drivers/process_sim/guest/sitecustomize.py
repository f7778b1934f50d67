"""Python imports this before any program. In a simulated world it puts the simulated machine below
the program; elsewhere, and for children that are not simulated, it does nothing."""

import os
import sys

if os.environ.get("WEAKLINK_WORLD"):
    if sys.version_info < (3, 9):  # noqa: UP036
        sys.stderr.write("Python %d.%d is too old to be simulated\n" % sys.version_info[:2])  # noqa: UP031
        os._exit(70)
    try:
        import weaklink_guest

        if os.environ["WEAKLINK_WORLD"] != "template":  # whose forks come in
            weaklink_guest.join_simulation()
    except BaseException:  # after which Python would run the program all the same
        sys.excepthook(*sys.exc_info())
        os._exit(70)

_guest_dir = os.path.dirname(os.path.abspath(__file__))
for _directory in sys.path:  # the sitecustomize that this one hides, if the environment has its own
    _file = os.path.join(_directory or ".", "sitecustomize.py")
    if os.path.abspath(_directory or ".") != _guest_dir and os.path.isfile(_file):
        with open(_file, encoding="utf-8") as _source:
            exec(compile(_source.read(), _file, "exec"))
        break
