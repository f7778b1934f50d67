"""Present finished runs: the index page, JUnit XML, GitHub and the browser.

A command that is killed or skipped cannot report that. results/job_status.py therefore marks
a command as unfinished before it starts, and stamps results with their workflow run. `weaklink
github` checks both before it publishes anything. A shard leaves a record when it finishes, from
which the missing shards follow.

`weaklink merge` checks each job's directory in the same way, copies them into one, and records the
jobs that it expected. It requires a session ID, which every run, campaign and shard saves, because
neither files nor times can tell a restored cache from new results.
"""
