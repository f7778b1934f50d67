"""The names on which the controller and the nodes' trackers agree. This module imports nothing."""

TRACKER_NAME = b"weaklink-files"  # In the process table.
CHANNEL_VARIABLE = "WEAKLINK_FILE_CHANNEL"  # The descriptor of the tracker's end.
DATA_DIR = "data"  # As in file_names.py, whose package is slower to import.

# The modes of a tracker.
KEEP_SYNCED = "keep-synced"  # It is the disk backend.
FORWARD_SYNCS = "forward-syncs"  # Pass `sync` and `syncfs` to the FUSE backend.
DELAY_SYNCS = "delay-syncs"  # The same, and hold `fsync` and `fdatasync` while the disk is slow.
REPORT_ONLY = "report-only"
