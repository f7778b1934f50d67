"""The systems `program` and `services`, whose nodes are the programs that a plan describes."""
