"""Check the outcomes of custom operations, and the results of properties."""
