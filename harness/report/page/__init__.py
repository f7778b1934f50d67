"""HTML pages for runs, anomalies and the results directory.

A run's page is rendered from saved files only. `page_data` selects the events near the anomalies,
and embeds them as JSON together with the run's recording, which has the same format for both
drivers. The proof and the tables of verdicts are static HTML.

The script in viewer/ needs no build: its files are concatenated into the page. run.js
indexes the data, scene.js derives what to show from the settings in the address, and each panel
draws that scene. The script knows no protocol. It finds an operation's messages by following the
recorded links between steps, and nodes describe their own state.
"""
