"""The notes that say what a proof leaves out, and why that is safe."""

SEARCHED_NOTE = (
    "The operations that are not shown cannot explain this: a search that included them found no "
    "valid order either."
)
CYCLE_NOTE = "The operations that are not shown cannot explain this, whenever they took effect."
PROOF_ONLY_NOTE = (
    "Only the proof is shown. It may omit the updates behind some results, so an unmarked "
    "operation can look wrong too."
)
