# For mypy, so that it gives the same result whether or not Cython is installed.
from weaklink.harness.base.cython_fallback import *  # noqa: F403
