"""The network of a live run, and the faults that can be injected into it.

It has two parts:

- Addressing. Each kind of host has an `ExternalNetwork`, which gives programs their ports and
  routes. State machines get theirs from a `StateMachineRouting`.
- Link faults. A `NetworkFabric` injects them: a proxy for state machines, and nftables with netem
  or NFQUEUE for external programs, with TCP relays as a fallback.
"""
