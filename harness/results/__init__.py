"""The results of runs, and the directory that stores them.

- One run: `outcomes` compares the verdicts with the plan. `run_result` is the summary that is
  saved, and `checked_run` adds the history and the proofs for reports. `program_build` says
  which programs ran. `episode_table` has the verdict of each episode. `logged_errors`
  groups the exceptions in its logs. `run_origin` says what it tested, and why.
  `run_directory` has the files.
- A failure: `signature` identifies it, `attribution` guesses its cause, and `repro_command` says
  how to repeat it. `former_signatures` migrates those of format 1. `failure_rate` says how often
  it occurs, and `fix_tracker` when it is fixed.
- An accepted failure: `circumstances` decides whether it has changed, and `acceptance_history`
  whether it is fixed.
- Many runs: `run_counts` is the table of their passes and failures, `campaign_stats` groups
  them into sessions, `triage` tracks their failures across those,
  `unrelated_programs` splits those by program, `build_history` finds where each began, and
  `job_status` says whether a CI job's results are complete.
"""
