"""The system `compose`: the services of a Compose file (apps/docs/reference/compose.md).

- `options`: the keys of a plan;
- `loader`: has Compose resolve the files;
- `naming`: maps Compose's services to Weaklink's services and nodes;
- `servers`: recognizes databases, with their ports and credentials;
- `isolation`: derives containers that share nothing with the user's own;
- `system`: the adapter.
"""
