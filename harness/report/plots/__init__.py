"""Plots of histories and anomalies.

Every plot of a run adds its shapes to a `Sketch`, which has two writers. `svg` writes the files and
what the page embeds. `png` uses Matplotlib, whose import costs as much as a short run, so only the
first plot of a failure gets a PNG. Text is measured with the table in `fonts`.

Only `matrix` calls Matplotlib itself, for its automatic layout of axes and legends.
"""
