"""`weaklink shell`. `prompt` runs the session; the other modules parse and format, without I/O."""
