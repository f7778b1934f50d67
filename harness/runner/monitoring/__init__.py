"""Watch the operations and the logs of a run while it is in progress."""
