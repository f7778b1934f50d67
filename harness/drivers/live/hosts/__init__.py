"""Hosts: where a run's processes live, on this machine, in a namespace, or elsewhere by SSH."""
