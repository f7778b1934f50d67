"""Nodes that share the network of this machine."""
