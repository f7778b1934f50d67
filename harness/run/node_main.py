"""The entry point of a live node of state machines, which builds the system again.

The live driver starts it as `python -m weaklink.harness.run.node_main NAME FD`, where FD is the
node's end of the control pipe.
"""

from __future__ import annotations

import sys
from functools import partial

from weaklink.harness.build.components import build_system
from weaklink.harness.drivers.live.state_machines.node_runtime import serve_node

if __name__ == "__main__":
    # The controller has already checked that the plan may name this system.
    serve_node(partial(build_system, is_trusted=True), control_fd=int(sys.argv[2]))
