"""etcd's promises, judged by the reports of its robustness tests (harness/history/formats/etcd_report.py).

The revision in each answer says where the operation belongs. So no order has to be found:
`revision_order.py` compares revisions with real time, `replay.py` does all requests again on a
model of the store (`store.py`), and `watch.py` compares what watches were told with the changes
that result.
"""
