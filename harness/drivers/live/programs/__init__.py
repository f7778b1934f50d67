"""The live clusters of external programs: servers, and programs that exchange JSON lines.

Faults that need the cluster's cooperation send a `RunAdminOp`. `ClusterAdministrator` calls the
adapter, retries, and verifies the effect.
"""
