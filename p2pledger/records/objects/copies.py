"""Serve the replicas that an organisation keeps for other custodians. Each custodian can access only its own.

The replicas are encrypted to their custodian and its patients, so the holder can lose or withhold them but cannot read
them. It serves them to readers only if the custodian has made it a failover replica (`custodian/failover/failover.py`).
"""

from collections.abc import Callable
from functools import partial
from itertools import dropwhile, islice
from typing import assert_never

import trio

from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import Bytes16, NodeId
from p2pledger.records.objects.bucket import BucketStore
from p2pledger.records.objects.objects import ObjectStore, is_content
from p2pledger.records.objects.possession import answer_from
from p2pledger.records.wire.wire import (
    NAMES_MAX,
    Answer,
    CopyQuestion,
    DeleteObject,
    Done,
    GetObject,
    ListNames,
    NamesReply,
    ObjectReply,
    ProofsReply,
    Prove,
    PutObject,
    Question,
)


class Copies:
    """Handles custodians' requests to store, fetch, list, audit and delete their replicas."""

    def __init__(
        self, holder: NodeId, store_of: Callable[[Bytes16], ObjectStore], has_room: Callable[[], bool]
    ) -> None:
        """Use `store_of` to open a custodian's store, and `has_room` to ask whether another object fits."""
        self._holder = holder
        self._store_of = store_of
        self._has_room = has_room
        self._stores: dict[Bytes16, ObjectStore] = {}

    async def answer(self, owner: Bytes16, question: Question) -> Answer:
        """Handle one request from the custodian `owner`. Raises Rejected or StoreError."""
        if not isinstance(question, CopyQuestion):
            raise Rejected(
                Code.E_ROLE, "a custodian's node key cannot read records: use the account key that requested the access"
            )
        return await trio.to_thread.run_sync(partial(self._answer, self._of(owner), question))

    def _of(self, owner: Bytes16) -> ObjectStore:
        if owner not in self._stores:
            self._stores[owner] = self._store_of(owner)
        return self._stores[owner]

    def _answer(self, store: ObjectStore, question: CopyQuestion) -> Answer:
        match question:
            case PutObject():
                if not self._has_room():
                    raise Rejected(Code.E_BUSY, "this vault has no room for another copy")
                keep = store.put if is_content(question.name) else store.replace
                keep(question.name, question.data)
                return Done()
            case GetObject():
                return ObjectReply(store.get(question.name))
            case ListNames():
                names = store.names()
                if question.after:
                    last = _order(question.after)
                    names = dropwhile(lambda name: _order(name) <= last, names)
                return NamesReply(tuple(islice(names, NAMES_MAX)))
            case Prove():
                nonce, holder = question.nonce, self._holder
                return ProofsReply(tuple(answer_from(store, nonce, holder, name) for name in question.names))
            case DeleteObject():
                store.delete(question.name)
                if isinstance(store, BucketStore) and is_content(question.name):
                    store.try_erasing_versions(question.name)  # No order follows when an erasure is repeated.
                return Done()
            case _:
                assert_never(question)


def _order(name: bytes) -> tuple[bool, bytes]:
    """Return the sort key by which stores list names: content objects first, then manifests."""
    return not is_content(name), name
