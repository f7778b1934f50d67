"""Exit with an explanation if this Python cannot create Weaklink's virtual environment.

The Makefile runs this script with the user's Python, so its syntax must be valid in old versions.
"""

import sys
from importlib.util import find_spec

MINIMUM_VERSION = (3, 11)


def main() -> None:
    """Check the version, and the modules that some distributions package separately."""
    version = f"{sys.version_info.major}.{sys.version_info.minor}"
    if sys.version_info < MINIMUM_VERSION:
        sys.exit(
            f"Weaklink needs Python 3.11 or newer, but {sys.executable} is {version}.\n"
            "Select another one, as in: make PYTHON=python3.12 demo"
        )
    for module in ("venv", "ensurepip"):
        if not find_spec(module):
            sys.exit(
                f"{sys.executable} cannot create a virtual environment: it has no {module}.\n"
                f"On Debian or Ubuntu, run: sudo apt-get install python{version}-venv"
            )


if __name__ == "__main__":
    main()
