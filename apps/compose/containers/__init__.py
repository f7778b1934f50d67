"""Containers as hosts, on Docker or Podman. ARCHITECTURE.md explains the design."""
