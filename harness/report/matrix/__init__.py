"""The report of a matrix: one table, which the terminal, the page and the plot all show."""
