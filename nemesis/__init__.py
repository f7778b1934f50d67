"""Everything about faults: what they are, when they are injected, and what a history says of them.

The low layer is what drivers, checkers and reports use:

- `catalog` says what each fault does.
- `actions` and `targets` are the vocabulary that faults and drivers share.
- `tolerance` is the vocabulary in which systems declare their limits.
- `runtime` applies actions, for every driver.
- `recorded` reads the faults of a history.

The high layer turns a plan's `nemesis` into operations:

- `faults` defines each fault.
- `schedule` decides when a fault starts and ends.
- `episodes` paces faults by the clients' results instead.
- `validation` compares a plan's faults with its system.
- `scenarios` has what generated plans draw their faults from.

An entry of a plan's `nemesis` passes through five stages, of which only the fourth performs I/O:

1. The catalog names its factory in `faults`, which turns its options into a `FaultDefinition`.
2. `schedule` generates the operations that inject and heal it.
3. For each of them, its `Nemesis` looks at a `ClusterView`, and returns actions such as `KillNode`.
4. The driver applies these through `runtime`. Their results enter the history as evidence.
5. `recorded` turns the history into a `FaultInterval` for each injection, which checkers and
   reports read.

Only this package, the systems' declarations and the generators of plans spell out the name of a
fault. Other code asks its `FaultType`.
"""

if __name__ != "weaklink.nemesis":  # Imported from a checkout's root, as a second copy.
    raise ModuleNotFoundError("nemesis is imported as weaklink.nemesis", name="nemesis")
