"""Check the history of a run, of a saved run or of another tool."""
