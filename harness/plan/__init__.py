"""Test plans: YAML parsing with source locations, and the Plan struct.

A `Plan` holds each component's options as plain data, so that `--set`, the fuzzer and the shrinker
can edit them. They are converted to the component's `Options` struct when it is built.

`matrix` expands a matrix on the YAML tree, so an error in a cell keeps its line. The result is a
list of ordinary plans that carry their labels. Drivers and checkers know nothing of matrices.
"""
