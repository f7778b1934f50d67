"""Install the servers and libraries that a plan asks for into the user's cache.

An adapter declares its packages as data. An `Installation` maps them to a directory in the cache,
and fills it under a lock, with py-rattler and pip in a child process. Its manifest is written last,
and has the versions that a run records. Each run first compares the files with their inventory.

A process cannot unload a client library. A run that needs a certain version therefore gets its own
process, and a worker that has imported another version exits and is replaced.
"""
