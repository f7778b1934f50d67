"""Reports in words: for the terminal, Markdown, JUnit and GitHub. Pages reuse their sentences."""
