"""Load the guest package into a simulated program. Python imports this module at startup.

In processes that are not simulated, it only runs the `sitecustomize` that it shadows.
"""

import os
import sys

if os.environ.get("WEAKLINK_SIMULATOR"):
    if sys.version_info < (3, 9):  # noqa: UP036
        version = ".".join(map(str, sys.version_info[:2]))
        sys.stderr.write("Python " + version + " is too old to be simulated: use 3.9 or newer\n")
        os._exit(70)
    # PYTHONPATH comes first, and may have modules with the names of standard ones.
    _stdlib = os.path.dirname(os.__file__)
    sys.path[:0] = [_stdlib, os.path.join(_stdlib, "lib-dynload")]
    try:
        import weaklink_guest

        if os.environ["WEAKLINK_SIMULATOR"] != "template":  # A fork server's children join later.
            weaklink_guest.join_simulation()
    except BaseException:  # Python would otherwise ignore the error and run the program.
        sys.excepthook(*sys.exc_info())
        os._exit(70)
    del sys.path[:2]

_guest_dir = os.path.dirname(os.path.abspath(__file__))
for _directory in sys.path:  # Run the environment's sitecustomize, which this file shadows.
    _file = os.path.join(_directory or ".", "sitecustomize.py")
    if os.path.abspath(_directory or ".") != _guest_dir and os.path.isfile(_file):
        with open(_file, encoding="utf-8") as _source:
            exec(compile(_source.read(), _file, "exec"))
        break
