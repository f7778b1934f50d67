"""The notes that say what a proof leaves out, and why that is safe."""

SEARCHED_NOTE = (
    "The rest of the history cannot explain this: a search that included it found no "
    "valid order either."
)
CYCLE_NOTE = "The rest of the history cannot explain this, in whatever order it took effect."
PROOF_ONLY_NOTE = (
    "Only the proof is shown. It may omit the updates behind some results, so an unmarked "
    "operation can look wrong too."
)
