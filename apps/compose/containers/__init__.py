"""Containers as hosts, on Docker or Podman. apps/ARCHITECTURE.md explains the design."""
