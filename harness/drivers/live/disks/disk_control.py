"""The layout of a node's disk control file, through which the controller sets its disk faults.

The file is an array of integers (see shared_int_array.py). Whatever applies the faults counts
their effects there: a state machine's log, the FUSE file system, or a tracker. native/fuse_fs.c
has the same layout. A node waits while its tracker loads this module, so it imports nothing.
"""

DISK_CONTROL_FILE = "disk"  # In the node's directory.

DELAY_SLOT = 0
FULL_SLOT = 1
INODE_SLOT = 2  # Of a state machine's log.
SYNCED_SIZE_SLOT = 3  # The same.
DELAYED_SYNCS_SLOT = 4
REJECTED_WRITES_SLOT = 5
# Only programs have the other slots.
FAILING_CALL_SLOT = 6  # FAILING_WRITE, FAILING_SYNC or 0.
ERRORS_LEFT_SLOT = 7
ERROR_COUNT_SLOT = 8
LAST_ERROR_TIME_SLOT = 9  # When the node last received an error, on the monotonic clock, or 0.
STALE_CACHE_SLOT = 10  # Whether reads can return data that a sync has failed to write.
BLIND_SLOT = 11  # Whether a sync may have gone unseen since the last power failure.
GLOB_SLOT = 12  # The start of a string that ends with a zero byte.
SLOT_COUNT = GLOB_SLOT + 512  # The string is at most as long as a path.

FAILING_WRITE = 1
FAILING_SYNC = 2
