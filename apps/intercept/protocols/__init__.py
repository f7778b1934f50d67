"""Decoders of wire protocols, which turn the bytes of a connection into labeled requests."""
