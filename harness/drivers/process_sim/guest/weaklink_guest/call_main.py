"""Calls a function of a file: `python -m weaklink_guest.call_main FILE MODULE NAME ARGUMENTS`, the
last a pickle in hexadecimal digits."""

import importlib.util
import pickle
import sys

if __name__ == "__main__":
    file, module, name, given = sys.argv[1:]
    sys.argv[:] = [file]
    module = "__mp_main__" if module == "__main__" else module  # what it does as a script, it did
    spec = importlib.util.spec_from_file_location(module, file)
    found = sys.modules[module] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(found)
    getattr(found, name)(*pickle.loads(bytes.fromhex(given)))
