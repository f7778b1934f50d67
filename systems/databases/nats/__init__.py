"""The adapter for NATS JetStream."""
