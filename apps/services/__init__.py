"""Test an application through its own operations, properties and stubs."""
