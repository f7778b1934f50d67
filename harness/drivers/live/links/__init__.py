"""The links between live nodes, and the faults that can be injected into them.

A `NetworkFabric` injects the faults: a proxy for state machines, and nftables with netem or NFQUEUE
for external programs, with TCP relays as a fallback.
"""
