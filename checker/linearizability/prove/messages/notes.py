"""The notes that say what a proof leaves out, and why that is safe."""

SEARCHED_NOTE = (
    "No omitted operation could help: a search that could add any of them, each within its own "
    "interval, found no valid order either."
)
CYCLE_NOTE = "No omitted operation could help, wherever it took effect within its own interval."
PROOF_ONLY_NOTE = (
    "Only the proof is shown. It may omit the updates behind some results, so an unmarked "
    "operation can look wrong too."
)
