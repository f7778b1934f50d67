"""`weaklink.Cluster`: the class `BaseCluster`, with the methods that an optional package adds."""

from weaklink.harness.base.extensions import find_subclass
from weaklink.harness.cluster.client import BaseCluster

Cluster = find_subclass(BaseCluster)
