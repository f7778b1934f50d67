"""Call a function that is defined in a file.

Usage: `python -m weaklink_guest.function_runner FILE MODULE NAME ARGUMENTS`, where ARGUMENTS is a
hex-encoded pickle.
"""

import importlib.machinery
import importlib.util
import pickle
import sys

if __name__ == "__main__":
    file, module, name, pickled_args = sys.argv[1:]
    sys.argv[:] = [file]
    # Do not run the script's main block again.
    module = "__mp_main__" if module == "__main__" else module
    loader = importlib.machinery.SourceFileLoader(module, file)  # A script may lack the .py suffix.
    spec = importlib.util.spec_from_file_location(module, file, loader=loader)
    assert spec is not None
    loaded = sys.modules[module] = importlib.util.module_from_spec(spec)
    loader.exec_module(loaded)
    getattr(loaded, name)(*pickle.loads(bytes.fromhex(pickled_args)))
