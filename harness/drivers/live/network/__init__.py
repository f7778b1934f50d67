"""What lies between nodes and clients of a live run, and how it is cut or disturbed."""
