"""Take snapshots of databases and stubs, and derive effects from them."""
