"""The clients that systems and workloads share.

- `coroutine` and `composite_ops` help to write clients as state machines.
- `http`, `grpc_client`, `redis` and `text_protocol` send the requests that a plan describes. The
  first two share `template_client`.
- `response`, `envelope` and `outcome` classify responses and errors as ok, fail or indeterminate.
"""
