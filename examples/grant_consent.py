"""As a patient of City Hospital, let one practitioner read the chart for a day, and print the consent card.

Usage: python grant_consent.py GENESIS WALLET HOST PORT PRACTITIONER_ID > consent.card
"""

import sys
import time
from pathlib import Path

import trio

from p2pledger.client import Node, VerifiedGenesis, Wallet, open_ledger, parse_genesis
from p2pledger.wallet.consents import Scope, grant_consent

DAY_MS = 24 * 60 * 60 * 1000


async def main() -> None:
    genesis, wallet, host, port, practitioner = sys.argv[1:]
    founding = VerifiedGenesis(parse_genesis(Path(genesis).read_bytes()))
    hospital = next(card for card in founding.genesis.cards if card.name == "City Hospital")
    patient = Wallet.load(Path(wallet)).at(hospital.organisation)
    now_ms = int(time.time() * 1000)
    operation, card = grant_consent(
        patient,
        reader=bytes.fromhex(practitioner),
        compartments=(),  # The whole chart,
        scope=Scope(labels=()),  # except for sensitive records.
        purposes=("TREAT",),
        valid_from_ms=now_ms - founding.parameters.drift_ms,  # Our clock may be ahead of the chain's.
        valid_to_ms=now_ms + DAY_MS,
    )
    async with open_ledger(founding, [Node(host, int(port), hospital.node)], patient.signing) as ledger:
        await ledger.submit(operation)  # Returns once the receipt has been verified.
    # The chain does not say who the reader is, so the reader needs this card to use the consent.
    print(card.dump(), end="")


if __name__ == "__main__":
    trio.run(main)
