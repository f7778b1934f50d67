"""Insert documents into a MongoDB replica set, and require that none is lost."""

from typing import Any
from urllib.parse import urlsplit

import pymongo

import weaklink


class Writer(weaklink.User):
    """Inserts documents with the write concern `w=1`: only the primary has to store them."""

    write_concern: int | str = 1

    def on_start(self) -> None:
        hosts = [urlsplit(url).netloc for url in self.urls()]
        self.client = pymongo.MongoClient[dict[str, int]](
            hosts, w=self.write_concern, timeoutMS=2000
        )
        self.items = self.client.test.items

    def on_stop(self) -> None:
        self.client.close()

    @weaklink.operation(timeout="3s")
    def insert(self) -> None:
        document_id = self.unique()
        self.record(id=document_id)
        self.items.insert_one({"_id": document_id})


class MajorityWriter(Writer):
    """Inserts documents that a majority of the members has to store."""

    write_concern = "majority"


@weaklink.eventually(name="no acknowledged insert is lost", within="10s")
def no_acknowledged_insert_is_lost(run: Any) -> None:
    run.assert_exactly_once("insert.id", run.user.items.distinct("_id"))
