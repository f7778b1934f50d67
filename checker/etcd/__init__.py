"""Check etcd's guarantees against the reports of its robustness tests.

The report format is in `harness/importers/etcd_report.py`. The revision in each response
fixes the operation's place in the order, so there is no need to search for a linearization.
`revision_order.py` compares revisions with real time, `checker.py` replays all requests on a model
of the store (`model.py`), and `watch.py` compares the events that watches received with the
replayed changes.
"""
