"""What is no test."""

collect_ignore = ["echo_node.py"]  # a program, which runs when it is imported
