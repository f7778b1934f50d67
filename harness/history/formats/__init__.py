"""Readers and writers for history formats: JSON Lines, EDN, Jepsen logs, CSV and others."""
