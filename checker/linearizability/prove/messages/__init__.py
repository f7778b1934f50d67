"""Sentences about linearizability that suit every model. Those of single models are in objects/.

Single operations are formatted by harness/history/formatting.py.
"""
