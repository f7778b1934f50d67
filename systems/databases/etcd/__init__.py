"""The adapter for etcd."""
