"""The names on which the controller and the nodes' trackers agree. This module imports nothing."""

TRACKER_NAME = b"weaklink-files"  # In the process table.
CHANNEL_VARIABLE = "WEAKLINK_FILE_CHANNEL"  # The descriptor of the tracker's end.

# The modes of a tracker.
KEEP_SYNCED = "keep-synced"
FORWARD_SYNCS = "forward-syncs"  # Pass `sync` and `syncfs` to the FUSE backend.
REPORT_ONLY = "report-only"
