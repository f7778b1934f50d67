"""The C sources of the preloaded libraries and the FUSE file system, and how they are built."""
