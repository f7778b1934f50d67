"""Read from a history which faults were active, when, and on which nodes, and the nodes' roles."""
