"""A program written against the library of release 0.2.0, which later ones have to run as well.

    library.py HOME NODES FUNCTION [ARGUMENT...]

It acts for the member in HOME, and prints the function's result as JSON. NODES is a list of [host, port, node id].
"""

import json
import sys
from pathlib import Path

import trio
from p2pledger.client.joint_keys import audit_releases
from p2pledger.health.catalogue import decode_event
from p2pledger.health.topics import person_of, topics_of
from p2pledger.network.feed_api import Cursor

from p2pledger.client import Founding, Node, OrganisationWallet, open_ledger, parse_genesis
from p2pledger.client.feed import open_feed
from p2pledger.primitives.errors import InvalidInput, Rejected

HOME = Path(sys.argv[1])
FOUNDING = Founding(parse_genesis((HOME / "genesis").read_bytes()))
NODES = [Node(host, port, bytes.fromhex(key)) for host, port, key in json.loads(sys.argv[2])]
CARD = next(card for card in FOUNDING.genesis.cards if card.node == NODES[0].key)
ACCOUNT = OrganisationWallet.load(CARD.organisation, HOME / "keys").account


async def classify(_ledger, file):
    """Return [topics, person] for each encoded event in a file, or None if this release cannot decode it."""
    found = []
    for line in Path(file).read_text().split():
        try:
            event = decode_event(bytes.fromhex(line))
        except InvalidInput:
            found.append(None)
        else:
            found.append([sorted(topics_of(event)), (person_of(event) or b"").hex()])
    return found


async def follow(_ledger, topics, pid, first, count):
    """Return [height, tag, whether it is proven] for the first events from a height on."""
    found = []
    about = bytes.fromhex(pid) or None
    async with open_feed(FOUNDING, NODES, ACCOUNT, topics.split(","), Cursor(int(first), 0), pid=about) as notices:
        async for notice in notices:
            found.append([notice.place.height, notice.event.__struct_config__.tag, notice.is_proven])
            if len(found) == int(count):
                return found
    raise AssertionError("a feed never ends")


async def read_blocks(ledger, last):
    """Return the tags of all events up to a height, as the officer's console and the medicine alerts read them."""
    blocks = [await ledger.block(height) for height in range(1, int(last) + 1)]
    events = [decode_event(data) for block in blocks for one in block.receipts for data in one.known]
    return [event.__struct_config__.tag for event in events]


async def read_log(ledger, pid):
    """Return the access ids in a patient's log, after proving its last line separately too."""
    log = await ledger.log(bytes.fromhex(pid))
    await ledger.line(log.pid, len(log.lines))
    return [line.access_id.hex() for line in log.lines]


async def count_consents(ledger, pid):
    return len(await ledger.consents(bytes.fromhex(pid)))


async def audit_release(ledger, access_id, *pid):
    """Return the verdict on one released share. Release 0.3.0 also takes the access's patient."""
    access = bytes.fromhex(access_id)
    patients = [{access: bytes.fromhex(one)} for one in pid]
    return (await audit_releases(ledger, {access: 1}, CARD.validator, *patients))[0].verdict


async def main():
    async with open_ledger(FOUNDING, NODES, ACCOUNT) as ledger:
        try:
            return await globals()[sys.argv[3]](ledger, *sys.argv[4:])
        except Rejected as error:
            return {"refused": error.detail}


print(json.dumps(trio.run(main)))
