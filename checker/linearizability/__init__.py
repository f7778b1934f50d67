"""The linearizability checker: encoding, monitors, search and explanation."""
