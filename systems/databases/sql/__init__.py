"""What the SQL databases share, and the SQL client that a plan describes for any server."""
