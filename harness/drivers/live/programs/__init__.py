"""The live clusters of external programs: servers, and programs that exchange JSON lines.

`cluster.py` connects the parts for servers:

- `prerequisites`, `preparation`, `program_upload` and `working_directories` prepare the hosts.
- `launcher` builds each process. `startup` performs the first start, and `starter` the later ones.
- `probes` and `state_reader` query the running programs.
- `disk_faults`, `link_faults` and `admin_actions` apply faults. `cluster_admin` calls the adapter
  for those that need the cluster's cooperation, retries, and verifies the effect.
- `circumstances` describes a node's peers and the recent faults, for the facts about its exit.
"""
