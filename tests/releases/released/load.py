"""A hospital's light load, written against the library of release 0.3.0. It runs until its input is closed.

    load.py HOME NODES VAULT_PORT WALLET CARD INDEX

WALLET is a physician's, and CARD lets them read the chart in INDEX. NODES is a list of [host, port, node id], of which
the first is the hospital's. Every proven receipt, finished story and read is printed as a line of JSON. Any error ends
the program, except that it waits for a vault service that is down.
"""

import json
import secrets
import sys
import time
from pathlib import Path

import trio
from p2pledger.vault.connection import VaultAddress

from p2pledger.client import Node, OrganisationWallet, Unavailable, VerifiedGenesis, Wallet, open_ledger, parse_genesis
from p2pledger.client.timeouts import ClientTimeouts
from p2pledger.health.consent.contracts import ConsentRevoke
from p2pledger.records.chart_index import ChartIndex
from p2pledger.records.reader import ask_for, read_records
from p2pledger.records.vault_service import VaultSource
from p2pledger.wallet.consents import ConsentCard, decision_of, grant_consent, register_identity, request_access

PAUSE_S = 2
"""The pause between two stories or reads, which keeps the load light."""
HOUR_MS = 3_600_000
TIMEOUTS = ClientTimeouts(total_s=180)
HOME, NODES_JSON, VAULT_PORT, WALLET, CARD, INDEX = sys.argv[1:]
FOUNDING = VerifiedGenesis(parse_genesis(Path(HOME, "genesis").read_bytes()))
NODES = [Node(host, port, bytes.fromhex(key)) for host, port, key in json.loads(NODES_JSON)]
HOSPITAL = next(card for card in FOUNDING.genesis.cards if card.node == NODES[0].key)
ACCOUNT = OrganisationWallet.load(HOSPITAL.organisation, Path(HOME, "keys")).account
DOCTOR = Wallet.load(Path(WALLET)).at(HOSPITAL.organisation)


class WaitingVault:
    """Retries only the fetch from the vault, so that a failed key release is still an error."""

    def __init__(self):
        address = VaultAddress(HOSPITAL.name, "127.0.0.1", int(VAULT_PORT), HOSPITAL.node)
        self._source = VaultSource(address, DOCTOR.signing, FOUNDING.chain)

    async def fetch(self, *arguments):
        while True:
            try:
                return await self._source.fetch(*arguments)
            except Unavailable as error:
                print(error, file=sys.stderr, flush=True)
                await trio.sleep(PAUSE_S)


def report(kind, **fields):
    print(json.dumps({"kind": kind, **fields}), flush=True)


def now_ms():
    return time.time_ns() // 1_000_000


async def submit(ledger, operation, cosigners=()):
    executed = (await ledger.submit(operation, cosigners=cosigners)).executed
    report("receipt", transaction=executed.receipt.transaction.hex(), height=executed.receipt.height)
    return executed


async def play_story(ledger):
    """Register a patient, and ask for her chart before, during and after a consent."""
    patient = Wallet(secrets.token_bytes(32)).at(HOSPITAL.organisation)
    grant, card = grant_consent(patient, DOCTOR.did, (), ("TREAT",), now_ms() - HOUR_MS, now_ms() + HOUR_MS)

    async def ask(shown):
        terms = {"pid": patient.did, "compartments": [bytes(16)], "purpose": "TREAT", "n_records": 1}
        request = request_access(DOCTOR, FOUNDING.chain, **terms, not_after_ms=now_ms() + HOUR_MS, card=shown)
        return decision_of(await submit(ledger, request)).decision

    async with open_ledger(FOUNDING, NODES, patient.signing, TIMEOUTS) as own:
        await submit(own, register_identity(patient, "patient"), [ACCOUNT])
        before = await ask(None)
        await submit(own, grant)
        during = await ask(card)
        await submit(own, ConsentRevoke(card.consent_id, "withdrawn"))
        return {"pid": patient.did.hex(), "decisions": [before, during, await ask(card)]}


async def read_allergies(ledger):
    index = ChartIndex.load(Path(INDEX).read_text()).of_classes("allergy")
    card = ConsentCard.load(Path(CARD).read_text())
    request, ticket = ask_for(DOCTOR, FOUNDING.chain, index, "TREAT", now_ms() + HOUR_MS, card=card)
    await submit(ledger, request)
    result = await read_records(ledger, WaitingVault(), ticket)
    return {"access": ticket.access_id.hex(), "records": [one.data.decode() for one in result.records]}


async def main():
    is_over = trio.Event()

    async def repeat(kind, work):
        while not is_over.is_set():
            began_ms = now_ms()
            report(kind, began_ms=began_ms, **await work(ledger))
            await trio.sleep(PAUSE_S)

    async with open_ledger(FOUNDING, NODES, DOCTOR.signing, TIMEOUTS) as ledger, trio.open_nursery() as nursery:
        nursery.start_soon(repeat, "story", play_story)
        nursery.start_soon(repeat, "read", read_allergies)
        await trio.lowlevel.wait_readable(sys.stdin)
        is_over.set()


trio.run(main)
