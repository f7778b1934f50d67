"""The requests of MongoDB's operations, in the spellings that were chosen for one invocation.

Every write outside a transaction is a single command, in which only the last statement can change
anything. An error therefore means the same in all spellings.
"""

from __future__ import annotations

from typing import Any

from bson import ObjectId
from msgspec import Struct
from pymongo import DeleteOne, ReadPreference, ReplaceOne, ReturnDocument, UpdateOne
from pymongo.asynchronous.client_session import AsyncClientSession
from pymongo.asynchronous.collection import AsyncCollection
from pymongo.asynchronous.database import AsyncDatabase
from pymongo.errors import ClientBulkWriteException, PyMongoError
from pymongo.read_concern import ReadConcern

from weaklink.harness.clients.stored_values import sort_elements
from weaklink.systems.databases.mongodb import spellings as forms
from weaklink.systems.databases.mongodb.admin import Document
from weaklink.systems.databases.mongodb.spellings import ELEMENTS, DocumentFilter
from weaklink.systems.databases.spellings import OperationSpellings, SpellingChooser

_Collection = AsyncCollection[Document]
_NO_DOCUMENT = {"_id": "absent"}


class _WriteStatement(Struct, frozen=True):
    """An update, a replacement, or a deletion if it has neither."""

    where: DocumentFilter
    update: Document | list[Document] | None = None
    replacement: Document | None = None
    upsert: bool = False


class MongoOperations:
    """Performs the steps of one operation. The methods raise the driver's errors.

    Args:
        database: The workload's database, with its read and write concerns.
        spellings: The spellings that the plan enables.
        choices: The choices of this operation.
        session: The session of a transaction, or of a causally consistent read.
    """

    def __init__(
        self,
        database: AsyncDatabase[Document],
        spellings: SpellingChooser,
        choices: OperationSpellings,
        session: AsyncClientSession | None = None,
    ) -> None:
        self._database = database
        self._spellings = spellings
        self._choices = choices
        self._session = session
        self._in_txn = session is not None and session.in_transaction

    async def read(self, key: Any) -> Any:
        """Return the value of a register or a list, or None if it is absent."""
        where = forms.make_read_filter(key, self._choices, in_txn=self._in_txn)
        documents = await self._fetch(self._get_collection(key), where)
        # Outside a transaction, a scan can meet a document and then its successor.
        if self._in_txn and len(documents) > 1:
            return f"{len(documents)} documents with one key"
        return _extract_value(documents[0]) if documents else None

    async def write(self, key: Any, value: Any) -> None:
        """Set a register."""
        await self._update(key, value, forms.make_write_filter(key, self._choices), upsert=True)

    async def compare_and_set(self, key: Any, old: Any, new: Any) -> bool:
        """Set a register if it has the value `old`, and return whether a document matched."""
        if self._choices.choose(forms.CAS) is forms.CAS_BY_FILTER:
            condition = {"value": old}
        elif old is None:
            document = {"_id": str(key), "value": new, **self._make_fixed_fields(key)}
            await self._get_collection(key).insert_one(document)
            return True
        else:
            condition = {"$expr": {"$eq": ["$value", {"$literal": old}]}}
        target = forms.make_write_filter(key, self._choices)
        where = DocumentFilter(target.conditions | condition, target.hint)
        return await self._update(key, new, where, upsert=old is None)

    async def append(self, key: Any, value: Any) -> None:
        """Extend a list, in a transaction."""
        make_update = self._choices.choose(forms.CHANGE).payload
        where = forms.make_write_filter(key, self._choices)
        if make_update is None:
            items = await self.read(key)
            is_damaged = not isinstance(items, list | None)
            extended = [items, value] if is_damaged else [*(items or ()), value]
            replacement = self._make_replacement(key, extended)
            statement = _WriteStatement(where, replacement=replacement, upsert=True)
        else:
            update = make_update(value, self._make_fixed_fields(key), True)
            statement = _WriteStatement(where, update, upsert=True)
        await self._send(self._get_collection(key), statement)

    async def delete(self, key: Any) -> bool:
        """Delete a register or a list. Return False if nothing was deleted, yet it exists."""
        if self._in_txn:
            # Deleting an absent document writes nothing, so it would conflict with no other write.
            await self.write(key, [])
        collection = self._get_collection(key)
        where = forms.make_write_filter(key, self._choices)
        if await self._send(collection, _WriteStatement(where)) or self._in_txn:
            return True
        return await _find_current(collection, {"_id": str(key)}) is None

    async def list_elements(self, key: Any) -> list[Any]:
        """Return the elements of a set."""
        where = forms.make_set_filter(key, self._choices)
        documents = await self._fetch(self._database[ELEMENTS], where)
        return sort_elements(map(_extract_value, documents))

    async def add(self, key: Any, element: Any) -> None:
        """Add an element to a set."""
        collection = self._database[ELEMENTS]
        document = {"key": str(key), "value": element}
        if self._choices.choose(forms.ADD) is forms.ADD_BY_UPSERT:
            where = DocumentFilter({"_id": ObjectId()})
            await self._send(collection, _WriteStatement(where, {"$set": document}, upsert=True))
        else:
            await collection.insert_one(document)

    async def remove(self, key: Any, element: Any) -> bool:
        """Remove an element from a set. Return False if nothing was removed, yet it exists."""
        collection = self._database[ELEMENTS]
        conditions = {"key": str(key), "value": element}
        document = await _find_current(collection, conditions)  # A router needs the `_id`.
        if document is None:
            return True
        if await self._send(collection, _WriteStatement(DocumentFilter({"_id": document["_id"]}))):
            return True
        return await _find_current(collection, conditions) is None

    async def _fetch(self, collection: _Collection, where: DocumentFilter) -> list[Document]:
        command = self._choices.choose(forms.READ).payload
        options: Document = {"session": self._session}
        if where.hint:
            options["hint"] = where.hint
        if command.stages is not None:
            pipeline = [{"$match": where.conditions}, *command.stages]
            return await (await collection.aggregate(pipeline, **options)).to_list()
        if command.options:
            options |= command.options
        elif command.in_batches:
            options["batch_size"] = 50 if collection.name == ELEMENTS else 1
        elif self._in_txn and not where.hint:
            options["limit"] = -1  # As `find_one` does.
        return await collection.find(where.conditions, **options).to_list()

    async def _update(self, key: Any, value: Any, where: DocumentFilter, *, upsert: bool) -> bool:
        make_update = self._choices.choose(forms.CHANGE).payload
        if make_update is None:
            replacement = self._make_replacement(key, value)
            statement = _WriteStatement(where, replacement=replacement, upsert=upsert)
        else:
            update = make_update(value, self._make_fixed_fields(key), False)
            statement = _WriteStatement(where, update, upsert=upsert)
        return await self._send(self._get_collection(key), statement)

    async def _send(self, collection: _Collection, statement: _WriteStatement) -> bool:
        """Perform a write, and return whether it matched or upserted a document."""
        command = self._choices.choose(forms.COMMAND)
        if command is forms.FIND_AND_MODIFY:
            return await self._find_and_modify(collection, statement)
        if command is forms.BULK_WRITE:
            batch = await collection.bulk_write(
                _make_batch(statement),
                ordered=self._choices.rng.random() < 0.5,
                session=self._session,
            )
            return bool(batch.matched_count + batch.upserted_count + batch.deleted_count)
        if command is forms.CLIENT_BULK_WRITE:
            return await self._send_bulk_write(collection, statement)
        return await self._send_alone(collection, statement)

    async def _send_bulk_write(self, collection: _Collection, statement: _WriteStatement) -> bool:
        try:
            result = await self._database.client.bulk_write(
                _make_batch(statement, collection.full_name),
                session=self._session,
                write_concern=None if self._in_txn else collection.write_concern,
            )
        except ClientBulkWriteException as wrapper:
            if isinstance(wrapper.error, PyMongoError):  # The wrapper hides its code and labels.
                raise wrapper.error from None
            raise
        return bool(result.matched_count + result.upserted_count + result.deleted_count)

    async def _send_alone(self, collection: _Collection, statement: _WriteStatement) -> bool:
        conditions = statement.where.conditions
        options: Document = {"hint": statement.where.hint, "session": self._session}
        if statement.update is not None:
            result = await collection.update_one(
                conditions, statement.update, statement.upsert, **options
            )
        elif statement.replacement is not None:
            result = await collection.replace_one(
                conditions, statement.replacement, statement.upsert, **options
            )
        else:
            return bool((await collection.delete_one(conditions, **options)).deleted_count)
        return bool(result.matched_count) or result.upserted_id is not None

    async def _find_and_modify(self, collection: _Collection, statement: _WriteStatement) -> bool:
        conditions = statement.where.conditions
        options: Document = {"hint": statement.where.hint, "session": self._session}
        if statement.update is None and statement.replacement is None:
            return await collection.find_one_and_delete(conditions, **options) is not None
        image = self._choices.rng.choice((ReturnDocument.BEFORE, ReturnDocument.AFTER))
        options |= {"upsert": statement.upsert, "return_document": image}
        if statement.update is not None:
            found = await collection.find_one_and_update(conditions, statement.update, **options)
        else:
            assert statement.replacement is not None
            found = await collection.find_one_and_replace(
                conditions, statement.replacement, **options
            )
        return found is not None or statement.upsert  # An upserted document has no old version.

    def _get_collection(self, key: Any) -> _Collection:
        return self._database[self._choices.choose_for_key(forms.COLLECTION, key).payload.name]

    def _make_fixed_fields(self, key: Any) -> Document:
        return forms.make_fixed_fields(key, self._spellings, self._choices)

    def _make_replacement(self, key: Any, value: Any) -> Document:
        """Return a whole document, which differs from all before it so that it is replicated."""
        nonce = ObjectId()
        return {"_id": str(key), "value": value, "nonce": nonce, **self._make_fixed_fields(key)}


async def _find_current(collection: _Collection, conditions: Document) -> Document | None:
    """Read linearizably. A deposed primary acknowledges a deletion that finds nothing to delete."""
    strongest = collection.with_options(
        read_concern=ReadConcern("linearizable"), read_preference=ReadPreference.PRIMARY
    )
    return await strongest.find_one(conditions)


def _make_batch(statement: _WriteStatement, namespace: str | None = None) -> list[Any]:
    """Return a statement that matches nothing, and then `statement`.

    They are of one kind, or the driver would send two commands.
    """
    conditions = statement.where.conditions
    options: Document = {"hint": statement.where.hint, "namespace": namespace}
    unmatched = UpdateOne(_NO_DOCUMENT, {"$inc": {"writes": 1}}, namespace=namespace)
    if statement.update is not None:
        return [unmatched, UpdateOne(conditions, statement.update, statement.upsert, **options)]
    if statement.replacement is not None:
        replace_one = ReplaceOne(conditions, statement.replacement, statement.upsert, **options)
        return [unmatched, replace_one]
    return [DeleteOne(_NO_DOCUMENT, namespace=namespace), DeleteOne(conditions, **options)]


def _extract_value(document: Document) -> Any:
    """Return a document's value. If it has lost that field, return what no client wrote."""
    return document.get("value", "a document without a value")
