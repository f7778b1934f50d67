"""The harness: interfaces, plans, the interpreter, drivers, reports and the CLI."""

# Importing it from the root of a checkout would load a second copy.
if __name__ != "weaklink.harness":
    raise ModuleNotFoundError("harness is imported as weaklink.harness", name="harness")
