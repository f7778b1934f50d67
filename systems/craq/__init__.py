"""CRAQ: chain replication in which every replica serves reads.

Plain chain replication is available as a variant. "The CRAQ paper" is Terrace and Freedman, "Object
Storage on CRAQ" (USENIX ATC 2009).
"""
