"""The disks of live nodes, and the faults that can be injected into them."""
