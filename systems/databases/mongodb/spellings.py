"""The equivalent requests for each operation on MongoDB, and the collections that they need.

The source is https://www.mongodb.com/docs/manual/crud/ and /indexes/. Outside a transaction, a
query may miss a document whose index entry moves while it runs. The indexes that such queries use
are therefore on fields that never change.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.interfaces.features import Spelling
from weaklink.systems.databases.mongodb.admin import CollectionSpec, Document
from weaklink.systems.databases.spellings import OperationSpellings, SpellingChooser

ELEMENTS = "element"  # The collection of all sets.
_PADDING = Random(0).randbytes(4096)

_SPELLINGS = {
    "collection": {
        "plain-collection": "A register or a list is a document in an ordinary collection.",
        "zstd-collection": "Its collection is compressed with zstd, and has small pages.",
        "clustered-collection": "Its collection is clustered by `_id`.",
        "pre-image-collection": "Its collection records pre-images for change streams.",
    },
    "document": {
        "small-document": "The document has only a few short fields.",
        "large-document": "It has 4 kB of padding, so updates can be stored as differences.",
    },
    "lookup": {
        "id-equality": "A read finds the document by its `_id`.",
        "id-range": "It asks for a range of `_id` that has only that document.",
        "collection-scan": "It scans the collection, in either direction.",
        "secondary-index": "It uses an index on another field.",
        "unique-index": "It uses a unique index.",
        "partial-index": "It uses a partial index.",
        "hashed-index": "It uses a hashed index.",
        "multikey-index": "It uses an index on an array.",
        "wildcard-index": "It uses a wildcard index.",
    },
    "txn-lookup": {
        "usual-lookup": "A read in a transaction finds the document as other reads do.",
        "value-index": "It uses a compound index on the key and the value, which keeps changing.",
    },
    "read": {
        "find": "A read is a `find`.",
        "find-sorted": "It is a `find` with a sort and a projection.",
        "aggregate": "It is an aggregation with `$match`.",
        "aggregate-group": "The aggregation passes the documents through `$group`.",
        "aggregate-facet": "The aggregation passes the documents through `$facet`.",
        "find-in-batches": "It is a `find` with small batches, followed by `getMore`.",
    },
    "elements": {
        "elements-by-key": "A read of a set leaves the choice of an index to the server.",
        "elements-by-index": "It uses a compound index of the sets and their elements.",
    },
    "command": {
        "single-statement": "A write is an `update` or a `delete` with one statement.",
        "find-and-modify": "It is a `findAndModify` that returns the old or the new document.",
        "bulk-write": "It is the last statement of a batch. The others match nothing.",
        "client-bulk-write": "It is such a batch in the command `bulkWrite`.",
    },
    "target": {
        "write-by-id": "A write finds the document by its `_id`.",
        "write-by-index": "It finds the document through a secondary index.",
    },
    "change": {
        "update-operators": "An update uses `$set` or `$push`.",
        "update-pipeline": "It uses an aggregation pipeline.",
        "replacement": "It replaces the document. To append, the transaction first reads the list.",
    },
    "cas": {
        "cas-by-filter": "A compare-and-set filters by the value, and upserts if it expects none.",
        "cas-by-expression": "It filters with `$expr`, and inserts if it expects no value.",
    },
    "add": {
        "add-by-insert": "An element of a set is inserted.",
        "add-by-upsert": "It is upserted.",
    },
}
_SINCE = {
    "clustered-collection": "5.3",
    "pre-image-collection": "6.0",
    "client-bulk-write": "8.0",
    "write-by-index": "4.4",  # In 4.2, only `update` takes a hint.
}
_SMALL_ZSTD_PAGES = "block_compressor=zstd,leaf_page_max=8KB,memory_page_max=64KB"
_COLLECTIONS = {
    "plain-collection": CollectionSpec("kv"),
    "zstd-collection": CollectionSpec(
        "kv_zstd", {"storageEngine": {"wiredTiger": {"configString": _SMALL_ZSTD_PAGES}}}
    ),
    "clustered-collection": CollectionSpec(
        "kv_clustered", {"clusteredIndex": {"key": {"_id": 1}, "unique": True}}
    ),
    "pre-image-collection": CollectionSpec(
        "kv_pre_images", {"changeStreamPreAndPostImages": {"enabled": True}}
    ),
}


class _KeyIndex(Struct, frozen=True):
    """An index by which a spelling finds a document. It has the name of that spelling.

    Attributes:
        field: The field of its own in which each document repeats its key.
        definition: Its options for `createIndexes`.
    """

    field: str
    definition: Document


_INDEXES = {
    "secondary-index": _KeyIndex("secondary", {"key": {"secondary": -1}}),
    "unique-index": _KeyIndex("unique", {"key": {"unique": 1}, "unique": True}),
    "partial-index": _KeyIndex(
        "partial", {"key": {"partial": 1}, "partialFilterExpression": {"partial": {"$gte": ""}}}
    ),
    "hashed-index": _KeyIndex("hashed", {"key": {"hashed": "hashed"}}),
    "multikey-index": _KeyIndex("aliases", {"key": {"aliases": 1}}),
    "wildcard-index": _KeyIndex("wildcard", {"key": {"wildcard.$**": 1}}),
    "value-index": _KeyIndex("compound", {"key": {"compound": 1, "value": 1}}),
    "write-by-index": _KeyIndex("target", {"key": {"target": 1}}),
}
_ELEMENT_INDEX = {"name": "elements-by-index", "key": {"key": 1, "value": 1}}


class DocumentFilter(Struct, frozen=True):
    """A query's filter, and the index that the server must use for it, if any."""

    conditions: Document
    hint: Any = None


def list_spellings(*, is_sharded: bool) -> list[Spelling]:
    """Return all spellings, with the default of each step first."""
    spellings = []
    for step, descriptions in _SPELLINGS.items():
        for name, description in descriptions.items():
            spelling = Spelling(name, description, since=_SINCE.get(name, ""), step=step)
            if is_sharded and name == "unique-index":
                spelling = replace(spelling, conflict="needs a cluster without shards")
            spellings.append(spelling)
    return spellings


def list_collections(spellings: SpellingChooser) -> list[CollectionSpec]:
    """Return the workloads' collections, with the indexes that the enabled spellings need."""
    indexes = [
        {"name": name, **index.definition}
        for name, index in _INDEXES.items()
        if spellings.is_enabled(name)
    ]
    collections = [
        replace(_COLLECTIONS[name], indexes=indexes) for name in spellings.choices["collection"]
    ]
    element_indexes = [_ELEMENT_INDEX] if spellings.is_enabled("elements-by-index") else []
    return [*collections, CollectionSpec(ELEMENTS, indexes=element_indexes)]


def choose_collection(key: Any, choices: OperationSpellings) -> str:
    """Return the name of the collection that has a register or a list."""
    return _COLLECTIONS[choices.choose_for_key("collection", key)].name


def make_fixed_fields(
    key: Any, spellings: SpellingChooser, choices: OperationSpellings
) -> Document:
    """Return the fields besides `_id` that the document of `key` has as long as it exists."""
    fields: Document = {}
    for name, index in _INDEXES.items():
        if spellings.is_enabled(name):
            fields[index.field] = [str(key), "any"] if name == "multikey-index" else str(key)
    if choices.choose_for_key("document", key) == "large-document":
        fields["padding"] = _PADDING
    return fields


def make_read_filter(key: Any, choices: OperationSpellings, *, in_txn: bool) -> DocumentFilter:
    """Return a filter for a read of a register or a list."""
    if in_txn and choices.choose("txn-lookup") == "value-index":
        spelling = "value-index"
    else:
        spelling = choices.choose("lookup")
    match spelling:
        case "id-equality":
            return DocumentFilter({"_id": str(key)})
        case "id-range":
            return DocumentFilter({"_id": {"$gte": str(key), "$lt": f"{key} "}})
        case "collection-scan":
            return DocumentFilter({"_id": str(key)}, {"$natural": choices.rng.choice((1, -1))})
    return DocumentFilter({_INDEXES[spelling].field: str(key)}, spelling)


def make_write_filter(key: Any, choices: OperationSpellings) -> DocumentFilter:
    """Return a filter for a write. It includes `_id`, which upserts and routers need."""
    spelling = choices.choose("target")
    if spelling == "write-by-index":
        return DocumentFilter({"_id": str(key), _INDEXES[spelling].field: str(key)}, spelling)
    return DocumentFilter({"_id": str(key)})


def make_set_filter(key: Any, choices: OperationSpellings) -> DocumentFilter:
    """Return a filter for the elements of a set."""
    spelling = choices.choose("elements")
    return DocumentFilter({"key": str(key)}, spelling if spelling == "elements-by-index" else None)


def make_read_stages(spelling: str) -> Sequence[Document]:
    """Return the stages after `$match`. They return their input, including any duplicates."""
    unpack = ({"$unwind": "$documents"}, {"$replaceRoot": {"newRoot": "$documents"}})
    match spelling:
        case "aggregate-group":
            return {"$group": {"_id": None, "documents": {"$push": "$$ROOT"}}}, *unpack
        case "aggregate-facet":
            return {"$facet": {"documents": [{"$project": {"value": 1}}]}}, *unpack
    return ()


def make_update(
    spelling: str, value: Any, fixed_fields: Document, *, appends: bool = False
) -> Document | list[Document]:
    """Return the operators or the pipeline that write or append `value`.

    Both count the writes. An update that changes nothing is not replicated, so a deposed primary
    could acknowledge it.
    """
    if spelling == "update-pipeline":
        fields: Document = {name: {"$literal": data} for name, data in fixed_fields.items()}
        if appends:
            fields["value"] = {
                "$concatArrays": [{"$ifNull": ["$value", []]}, {"$literal": [value]}]
            }
        else:
            fields["value"] = {"$literal": value}
        fields["writes"] = {"$add": [{"$ifNull": ["$writes", 0]}, 1]}
        return [{"$set": fields}]
    update = {"$push" if appends else "$set": {"value": value}, "$inc": {"writes": 1}}
    if fixed_fields:
        update["$setOnInsert"] = fixed_fields
    return update
