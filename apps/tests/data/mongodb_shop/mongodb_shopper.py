"""The workload and the property of the shop in api.py."""

from typing import Any

from pymongo import MongoClient

import weaklink


class Shopper(weaklink.User):
    @weaklink.operation
    def order(self) -> None:
        self.record(ref=(ref := self.unique()))
        self.http.post(f"/{ref}")


@weaklink.eventually(within="3s")
def every_order_is_stored_with_an_invoice(run: Any) -> None:
    with MongoClient[Any](run.url("db"), timeoutMS=5000) as client:
        orders = sorted(order["ref"] for order in client.weaklink.orders.find())
        run.assert_exactly_once("order.ref", orders)
        assert sorted(invoice["ref"] for invoice in client.weaklink.invoices.find()) == orders
