"""The equivalent requests for each operation on MongoDB, and the collections that they need.

The source is https://www.mongodb.com/docs/manual/crud/ and /indexes/. Outside a transaction, a
query may miss a document whose index entry moves while it runs. The indexes that such queries use
are therefore on fields that never change.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from random import Random
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.systems.databases.declarations import Requirement
from weaklink.systems.databases.mongodb.admin import CollectionSpec, Document
from weaklink.systems.databases.mongodb.options import MongoOptions
from weaklink.systems.databases.spellings import OperationSpellings, Spelling, SpellingChooser, Step

ELEMENTS = "element"  # The collection of all sets.
_PADDING = Random(0).randbytes(4096)
_SMALL_ZSTD_PAGES = "block_compressor=zstd,leaf_page_max=8KB,memory_page_max=64KB"
_UNPACK_DOCUMENTS = ({"$unwind": "$documents"}, {"$replaceRoot": {"newRoot": "$documents"}})
_NO_SHARDS = Requirement[MongoOptions](
    "needs a cluster without shards", lambda deployment: not deployment.options.shards
)


class DocumentFilter(Struct, frozen=True):
    """A query's filter, and the index that the server must use for it, if any."""

    conditions: Document
    hint: Any = None


class _KeyIndex(Struct, frozen=True):
    """An index by which a spelling finds a document. It has the name of that spelling.

    Attributes:
        field: The field of its own in which each document repeats its key.
        definition: Its options for `createIndexes`.
        is_array: Whether the field is an array that includes the key.
    """

    field: str
    definition: Document
    is_array: bool = False


class ReadCommand(Struct, frozen=True, kw_only=True):
    """The command that fetches the documents of a filter.

    Attributes:
        stages: For an aggregation, the stages after `$match`. They return their input, including
            any duplicates. None selects `find`.
        options: The arguments of PyMongo's `find`.
        in_batches: Whether `find` returns small batches.
    """

    stages: Sequence[Document] | None = None
    options: Document = {}
    in_batches: bool = False


def list_collections(spellings: SpellingChooser) -> list[CollectionSpec]:
    """Return the workloads' collections, with the indexes that the enabled spellings need."""
    indexes = [{"name": name, **index.definition} for name, index in _list_key_indexes(spellings)]
    collections = [
        replace(spelling.payload, indexes=indexes)
        for spelling in spellings.list_enabled(COLLECTION)
    ]
    element_indexes = [
        {"name": spelling.name, "key": spelling.payload}
        for spelling in spellings.list_enabled(SET_LOOKUP)
        if spelling.payload
    ]
    return [*collections, CollectionSpec(ELEMENTS, indexes=element_indexes)]


def make_fixed_fields(
    key: Any, spellings: SpellingChooser, choices: OperationSpellings
) -> Document:
    """Return the fields besides `_id` that the document of `key` has as long as it exists."""
    fields: Document = {
        index.field: [str(key), "any"] if index.is_array else str(key)
        for _, index in _list_key_indexes(spellings)
    }
    return fields | choices.choose_for_key(DOCUMENT, key).payload


def make_read_filter(key: Any, choices: OperationSpellings, *, in_txn: bool) -> DocumentFilter:
    """Return a filter for a read of a register or a list."""
    if in_txn:
        txn_lookup = choices.choose(TXN_LOOKUP)
        if txn_lookup.payload:
            return DocumentFilter({txn_lookup.payload.field: str(key)}, txn_lookup.name)
    lookup = choices.choose(LOOKUP)
    if isinstance(lookup.payload, _KeyIndex):
        return DocumentFilter({lookup.payload.field: str(key)}, lookup.name)
    return lookup.payload(str(key), choices.rng)


def make_write_filter(key: Any, choices: OperationSpellings) -> DocumentFilter:
    """Return a filter for a write. It includes `_id`, which upserts and routers need."""
    target = choices.choose(TARGET)
    if target.payload:
        return DocumentFilter({"_id": str(key), target.payload.field: str(key)}, target.name)
    return DocumentFilter({"_id": str(key)})


def make_set_filter(key: Any, choices: OperationSpellings) -> DocumentFilter:
    """Return a filter for the elements of a set."""
    lookup = choices.choose(SET_LOOKUP)
    return DocumentFilter({"key": str(key)}, lookup.name if lookup.payload else None)


def _list_key_indexes(spellings: SpellingChooser) -> Iterator[tuple[str, _KeyIndex]]:
    steps: Sequence[Step[Any]] = (LOOKUP, TXN_LOOKUP, TARGET)
    for step in steps:
        for spelling in spellings.list_enabled(step):
            if isinstance(spelling.payload, _KeyIndex):
                yield spelling.name, spelling.payload


# Both kinds of update count the writes. An update that changes nothing is not replicated, so a
# deposed primary could acknowledge it.


def _make_operators(value: Any, fixed_fields: Document, appends: bool) -> Document:
    update = {"$push" if appends else "$set": {"value": value}, "$inc": {"writes": 1}}
    if fixed_fields:
        update["$setOnInsert"] = fixed_fields
    return update


def _make_pipeline(value: Any, fixed_fields: Document, appends: bool) -> list[Document]:
    fields: Document = {name: {"$literal": data} for name, data in fixed_fields.items()}
    if appends:
        fields["value"] = {"$concatArrays": [{"$ifNull": ["$value", []]}, {"$literal": [value]}]}
    else:
        fields["value"] = {"$literal": value}
    fields["writes"] = {"$add": [{"$ifNull": ["$writes", 0]}, 1]}
    return [{"$set": fields}]


COLLECTION = Step(
    "collection",
    Spelling(
        "plain-collection",
        "A register or a list is a document in an ordinary collection.",
        CollectionSpec("kv"),
    ),
    Spelling(
        "zstd-collection",
        "Its collection is compressed with zstd, and has small pages.",
        CollectionSpec(
            "kv_zstd", {"storageEngine": {"wiredTiger": {"configString": _SMALL_ZSTD_PAGES}}}
        ),
    ),
    Spelling(
        "clustered-collection",
        "Its collection is clustered by `_id`.",
        CollectionSpec("kv_clustered", {"clusteredIndex": {"key": {"_id": 1}, "unique": True}}),
        since="5.3",
    ),
    Spelling(
        "pre-image-collection",
        "Its collection records pre-images for change streams.",
        CollectionSpec("kv_pre_images", {"changeStreamPreAndPostImages": {"enabled": True}}),
        since="6.0",
    ),
)
# Further fields of a document.
DOCUMENT = Step[Document](
    "document",
    Spelling("small-document", "The document has only a few short fields.", {}),
    Spelling(
        "large-document",
        "It has 4 kB of padding, so updates can be stored as differences.",
        {"padding": _PADDING},
    ),
)
# An index, or a function that returns the filter for a key.
LOOKUP = Step[_KeyIndex | Callable[[str, Random], DocumentFilter]](
    "lookup",
    Spelling(
        "id-equality",
        "A read finds the document by its `_id`.",
        lambda key, rng: DocumentFilter({"_id": key}),
    ),
    Spelling(
        "id-range",
        "It asks for a range of `_id` that has only that document.",
        lambda key, rng: DocumentFilter({"_id": {"$gte": key, "$lt": f"{key} "}}),
    ),
    Spelling(
        "collection-scan",
        "It scans the collection, in either direction.",
        lambda key, rng: DocumentFilter({"_id": key}, {"$natural": rng.choice((1, -1))}),
    ),
    Spelling(
        "secondary-index",
        "It uses an index on another field.",
        _KeyIndex("secondary", {"key": {"secondary": -1}}),
    ),
    Spelling(
        "unique-index",
        "It uses a unique index.",
        _KeyIndex("unique", {"key": {"unique": 1}, "unique": True}),
        needs=(_NO_SHARDS,),
    ),
    Spelling(
        "partial-index",
        "It uses a partial index.",
        _KeyIndex(
            "partial", {"key": {"partial": 1}, "partialFilterExpression": {"partial": {"$gte": ""}}}
        ),
    ),
    Spelling(
        "hashed-index",
        "It uses a hashed index.",
        _KeyIndex("hashed", {"key": {"hashed": "hashed"}}),
    ),
    Spelling(
        "multikey-index",
        "It uses an index on an array.",
        _KeyIndex("aliases", {"key": {"aliases": 1}}, is_array=True),
    ),
    Spelling(
        "wildcard-index",
        "It uses a wildcard index.",
        _KeyIndex("wildcard", {"key": {"wildcard.$**": 1}}),
    ),
)
TXN_LOOKUP = Step[_KeyIndex | None](
    "txn-lookup",
    Spelling("usual-lookup", "A read in a transaction finds the document as other reads do.", None),
    Spelling(
        "value-index",
        "It uses a compound index on the key and the value, which keeps changing.",
        _KeyIndex("compound", {"key": {"compound": 1, "value": 1}}),
    ),
)
READ = Step(
    "read",
    Spelling("find", "A read is a `find`.", ReadCommand()),
    Spelling(
        "find-sorted",
        "It is a `find` with a sort and a projection.",
        ReadCommand(options={"sort": [("writes", -1)], "projection": {"value": 1, "_id": 0}}),
    ),
    Spelling("aggregate", "It is an aggregation with `$match`.", ReadCommand(stages=())),
    Spelling(
        "aggregate-group",
        "The aggregation passes the documents through `$group`.",
        ReadCommand(
            stages=({"$group": {"_id": None, "documents": {"$push": "$$ROOT"}}}, *_UNPACK_DOCUMENTS)
        ),
    ),
    Spelling(
        "aggregate-facet",
        "The aggregation passes the documents through `$facet`.",
        ReadCommand(
            stages=({"$facet": {"documents": [{"$project": {"value": 1}}]}}, *_UNPACK_DOCUMENTS)
        ),
    ),
    Spelling(
        "find-in-batches",
        "It is a `find` with small batches, followed by `getMore`.",
        ReadCommand(in_batches=True),
    ),
)
# The key of an index of the sets' collection, which has the name of its spelling.
SET_LOOKUP = Step[Document | None](
    "elements",
    Spelling(
        "elements-by-key", "A read of a set leaves the choice of an index to the server.", None
    ),
    Spelling(
        "elements-by-index",
        "It uses a compound index of the sets and their elements.",
        {"key": 1, "value": 1},
    ),
)
FIND_AND_MODIFY = Spelling(
    "find-and-modify", "It is a `findAndModify` that returns the old or the new document.", None
)
BULK_WRITE = Spelling(
    "bulk-write", "It is the last statement of a batch. The others match nothing.", None
)
CLIENT_BULK_WRITE = Spelling(
    "client-bulk-write", "It is such a batch in the command `bulkWrite`.", None, since="8.0"
)
COMMAND = Step(
    "command",
    Spelling("single-statement", "A write is an `update` or a `delete` with one statement.", None),
    FIND_AND_MODIFY,
    BULK_WRITE,
    CLIENT_BULK_WRITE,
)
TARGET = Step[_KeyIndex | None](
    "target",
    Spelling("write-by-id", "A write finds the document by its `_id`.", None),
    Spelling(
        "write-by-index",
        "It finds the document through a secondary index.",
        _KeyIndex("target", {"key": {"target": 1}}),
        since="4.4",  # In 4.2, only `update` takes a hint.
    ),
)
# Returns the update for a value, the document's fixed fields, and whether to append. Without one,
# the client replaces the document.
CHANGE = Step[Callable[[Any, Document, bool], Document | list[Document]] | None](
    "change",
    Spelling("update-operators", "An update uses `$set` or `$push`.", _make_operators),
    Spelling("update-pipeline", "It uses an aggregation pipeline.", _make_pipeline),
    Spelling(
        "replacement",
        "It replaces the document. To append, the transaction first reads the list.",
        None,
    ),
)
CAS_BY_FILTER = Spelling(
    "cas-by-filter", "A compare-and-set filters by the value, and upserts if it expects none.", None
)
CAS = Step(
    "cas",
    CAS_BY_FILTER,
    Spelling(
        "cas-by-expression", "It filters with `$expr`, and inserts if it expects no value.", None
    ),
)
ADD_BY_UPSERT = Spelling("add-by-upsert", "It is upserted.", None)
ADD = Step(
    "add", Spelling("add-by-insert", "An element of a set is inserted.", None), ADD_BY_UPSERT
)
STEPS = (
    COLLECTION,
    DOCUMENT,
    LOOKUP,
    TXN_LOOKUP,
    READ,
    SET_LOOKUP,
    COMMAND,
    TARGET,
    CHANGE,
    CAS,
    ADD,
)
