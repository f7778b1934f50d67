"""What bench/performance/checker.py is made of: rows beside Porcupine's, how one is measured, the
table."""
