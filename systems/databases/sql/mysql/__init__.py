"""The adapters for MariaDB, Galera and MySQL."""
