"""Show the cases, findings and coverage of a sweep."""
