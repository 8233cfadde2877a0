"""Print who asked for a patient's records at City Hospital. The library verifies that no line is missing.

Usage: python read_log.py GENESIS WALLET HOST PORT
"""

import sys
from pathlib import Path

import trio

from p2pledger.client import Node, VerifiedGenesis, Wallet, open_ledger, parse_genesis


async def main() -> None:
    genesis, wallet, host, port = sys.argv[1:]
    # The genesis is all that the client trusts: it has the validators' keys, and the key of each member's node.
    founding = VerifiedGenesis(parse_genesis(Path(genesis).read_bytes()))
    hospital = next(card for card in founding.genesis.cards if card.name == "City Hospital")
    # A wallet has a different id and different keys at each organisation.
    patient = Wallet.load(Path(wallet)).at(hospital.organisation)
    async with open_ledger(founding, [Node(host, int(port), hospital.node)], patient.signing) as ledger:
        for line in (await ledger.log(patient.did)).lines:
            print(line.time_ms, line.reader.hex(), line.purpose, line.decision)  # Decision 0 means allowed.


if __name__ == "__main__":
    trio.run(main)
