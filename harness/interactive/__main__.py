"""The entry point of a cluster's server process. Its arguments are a socket and the test's pid."""

import os
import sys
from multiprocessing.connection import Connection

from weaklink.harness.drivers.live.platforms.namespaces import unshare

if __name__ == "__main__":
    unshare.enter_user_namespace()  # This must precede any import that starts a thread.
    os.set_inheritable(int(sys.argv[1]), False)
    control = Connection(int(sys.argv[1]))
    os.environ.clear()
    os.environ.update(control.recv())  # Programs must inherit the test's own PYTHONPATH.

    from weaklink.harness.interactive.server import serve

    serve(control, int(sys.argv[2]))
