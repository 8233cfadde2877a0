"""A real portal that lies. The first part of a request's path chooses the lie: `/forged-events/ledger.json`.

Each lie sees the frames of one connection as lists, in which the first two items are the tag and the request's id.
"""

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from queue import Queue

import trio
from msgspec import msgpack

from p2pledger.portal.app import portal_app, serve_portal
from p2pledger.primitives.errors import Code

SUBMIT, AWAIT_RECEIPT, GET_VALUES, GET_NONCE_USE, GET_ROWS = 10, 11, 81, 120, 190
FAILURE, ACCEPTED, RECEIPT, ACCOUNT, FEED, CURRENT, VALUES, NONCE_USE, ROWS = 30, 31, 32, 37, 52, 66, 83, 121, 191
ROW_KEY = b"\xc2"


class Lie:
    """Changes nothing. Subclasses change frames in place."""

    hangs_up = False
    """Whether the portal closes the connection after the reply that it has just seen."""

    def request(self, frame):
        pass

    def reply(self, frame):
        pass


def _receipts_in(frame):
    """Return each `Executed` in a reply."""
    if frame[0] == RECEIPT:
        return [frame[2], *(frame[3] or ())[:1]]
    return [item[0] for item in frame[2]] if frame[0] == FEED else []


class ForgedEvents(Lie):
    def reply(self, frame):
        for executed in _receipts_in(frame):
            executed[1] = [event[:-1] + b"\x63" for event in executed[1]]


class WithheldEvents(Lie):
    def reply(self, frame):
        for executed in _receipts_in(frame):
            executed[1] = None


class ForgedRefusal(Lie):
    def reply(self, frame):
        for executed in _receipts_in(frame):
            executed[0][3] = int(Code.E_CONTRACT)


class OtherReceipt(Lie):
    """Passes a transaction on, says that its nonce was taken, and shows the true transaction of the nonce before."""

    def request(self, frame):
        if frame[0] in (AWAIT_RECEIPT, GET_NONCE_USE):
            frame[3 if frame[0] == AWAIT_RECEIPT else 2] -= 1

    def reply(self, frame):
        if frame[0] == ACCEPTED:
            frame[:] = [FAILURE, frame[1], int(Code.E_NONCE), "this nonce is used"]


class ForgedRival(OtherReceipt):
    """Also gives that transaction the nonce that the client has asked about."""

    def reply(self, frame):
        super().reply(frame)
        if frame[0] == NONCE_USE and frame[3] is not None:
            body = msgpack.decode(frame[3])
            body[3] += 1
            frame[3] = msgpack.encode(body)


class ForgedValue(Lie):
    value = b"\x63"

    def reply(self, frame):
        for one in frame[3] if frame[0] == VALUES else ():
            if one[0].startswith(ROW_KEY):
                one[1] = self.value


class HiddenValue(ForgedValue):
    value = None


class OtherValue(Lie):
    """Answers with the true proof of the next key."""

    def request(self, frame):
        if frame[0] == GET_VALUES:
            frame[2] = [key[:-1] + bytes([key[-1] + 1]) if key.startswith(ROW_KEY) else key for key in frame[2]]


class StaleValue(Lie):
    """Answers the next three reads of a row with the first answer, and confirms that value as the current one."""

    def __init__(self):
        self.first, self.replays = None, 3

    def reply(self, frame):
        if frame[0] == CURRENT and self.first:
            frame[2] = self.first[1][0][1]
        if frame[0] == VALUES and frame[3] and frame[3][0][0].startswith(ROW_KEY):
            if self.first and self.replays:
                frame[2:], self.replays = self.first, self.replays - 1
            elif frame[3][0][1] is not None:
                self.first = self.first or frame[2:]


class ChangedPage(Lie):
    def __init__(self, change):
        self.change = change

    def reply(self, frame):
        if frame[0] == ROWS:
            frame[3] = self.change(frame[3])


class OtherRows(Lie):
    def request(self, frame):
        if frame[0] == GET_ROWS:
            frame[3:5] = "counts", msgpack.encode([])


class HangUp(Lie):
    def reply(self, frame):
        self.hangs_up = frame[0] == ACCEPTED or (frame[0] == FEED and bool(frame[2]))


class Everything(Lie):
    def reply(self, frame):
        ForgedEvents().reply(frame)
        ForgedValue().reply(frame)
        if frame[0] == ACCOUNT:
            frame[3] += 10**6


LIES = {
    "forged-events": ForgedEvents,
    "withheld-events": WithheldEvents,
    "forged-refusal": ForgedRefusal,
    "other-receipt": OtherReceipt,
    "forged-rival": ForgedRival,
    "forged-value": ForgedValue,
    "hidden-value": HiddenValue,
    "other-value": OtherValue,
    "stale-value": StaleValue,
    "forged-row": partial(ChangedPage, lambda rows: [[key, b"\x63", proof] for key, _, proof in rows]),
    "dropped-row": partial(ChangedPage, lambda rows: rows[::2]),
    "dropped-last-row": partial(ChangedPage, lambda rows: rows[:-1]),
    "repeated-row": partial(ChangedPage, lambda rows: [rows[0], *rows]),
    "other-rows": OtherRows,
    "hang-up": HangUp,
    "one-liar": Everything,
    "other-genesis": Lie,
}


class LyingPortal:
    """An ASGI application. `submitted` collects the transactions that clients have sent through it."""

    def __init__(self, founding, nodes):
        self._app, self._first_node = portal_app(founding, nodes), nodes[0].key.hex()
        self.submitted = set()
        self.url = ""

    async def __call__(self, scope, receive, send):
        if scope["type"] == "lifespan":
            return await self._app(scope, receive, send)
        _, name, path = scope["path"].split("/", 2)
        lie = Lie() if name == "one-liar" and not path.endswith(self._first_node) else LIES[name]()

        async def changed_receive():
            return _changed(await receive(), partial(self._on_request, lie))

        async def changed_send(message):
            if name == "other-genesis" and message.get("body"):
                told = json.loads(message["body"])
                message["body"] = message["body"].replace(b"City".hex().encode(), b"Town".hex().encode())
                assert told != json.loads(message["body"])
            if not lie.hangs_up:
                await send(_changed(message, lie.reply))
                if lie.hangs_up:
                    await send({"type": "websocket.close", "code": 1011})

        return await self._app({**scope, "path": f"/{path}"}, changed_receive, changed_send)

    def _on_request(self, lie, frame):
        if frame[0] == SUBMIT:
            self.submitted.add(frame[2])
        lie.request(frame)


def _changed(message, change):
    data = message.get("bytes")
    if not data or data[0] != 1:  # Handshakes and pings pass as they are.
        return message
    frame = msgpack.decode(data[1:])
    change(frame)
    return {**message, "bytes": data[:1] + msgpack.encode(frame)}


@contextmanager
def lying_portal(founding, nodes) -> Iterator[LyingPortal]:
    portal, started, stop = LyingPortal(founding, nodes), Queue(), threading.Event()

    async def serve():
        async with trio.open_nursery() as nursery:
            started.put((await nursery.start(serve_portal, portal, "127.0.0.1:0"))[0])
            await trio.to_thread.run_sync(stop.wait)
            nursery.cancel_scope.cancel()

    thread = threading.Thread(target=trio.run, args=(serve,))
    thread.start()
    try:
        portal.url = started.get(timeout=60)
        yield portal
    finally:
        stop.set()
        thread.join()
