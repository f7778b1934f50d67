"""Build, validate and run one test plan."""
