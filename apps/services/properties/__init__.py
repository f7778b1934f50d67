"""User-defined properties, as apps/docs/reference/properties.md defines them.

Everything here is pure. The poller and the checker share it, so both reach the same verdict.

- `syntax` parses and validates the properties of a plan.
- `python_declarations` records those of its Python code.
- `evaluations` is the format in which query results are recorded.
- `operations` says which operations were acknowledged, open or rejected during a query.
- `values` defines equality.
- `result_shapes` decides which results can be compared with an expectation.
- `absence` and `partial_lists` ask about results that may not mean what they seem to.
- `counting` has the rules for lost, duplicated, rejected and invented values.
- `expectations` combines these into the `assessment` of one evaluation.
- `functions` does the same for a property that is a Python function.
- `evidence` finds out whether a property that holds was compared with anything.
- `failed_queries` assesses the evaluations that have no result.
- `timing` turns a series of assessments into a verdict.
"""
