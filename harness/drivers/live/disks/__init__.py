"""The disks of live nodes, and the faults that can be injected into them.

docs/faults.md states what a power failure keeps. The backends `fuse` and `syscalls` implement that
for programs, and `wal` for state machines.

A program's syncs, renames, creations and deletions reach a tracker process through seccomp
(`tracker`). If one triggers a fault, the controller's `FileWatcher` stops the calling process
there, until the fault is in place or needs a running node. Logs and writes are polled.
"""
