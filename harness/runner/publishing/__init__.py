"""Present finished runs: the index page, JUnit XML, GitHub and the browser."""
