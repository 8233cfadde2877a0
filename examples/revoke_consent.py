"""As a patient of City Hospital, revoke the consent on a consent card.

Usage: python revoke_consent.py GENESIS WALLET HOST PORT CARD
"""

import sys
from pathlib import Path

import trio

from p2pledger.client import Node, VerifiedGenesis, Wallet, open_ledger, parse_genesis
from p2pledger.health.consent.contracts import ConsentRevoke
from p2pledger.primitives.errors import Refused
from p2pledger.wallet.consents import ConsentCard


async def main() -> int:
    genesis, wallet, host, port, card_file = sys.argv[1:]
    founding = VerifiedGenesis(parse_genesis(Path(genesis).read_bytes()))
    hospital = next(card for card in founding.genesis.cards if card.name == "City Hospital")
    patient = Wallet.load(Path(wallet)).at(hospital.organisation)
    consent_id = ConsentCard.load(Path(card_file).read_text()).consent_id
    async with open_ledger(founding, [Node(host, int(port), hospital.node)], patient.signing) as ledger:
        try:
            proven = await ledger.submit(ConsentRevoke(consent_id, "withdrawn"))
        except Refused as refusal:  # The transaction was committed, but its contract refused it.
            print(f"refused: {refusal.code.name}", file=sys.stderr)
            return 1
    print(f"revoked at height {proven.executed.receipt.height}")
    return 0


if __name__ == "__main__":
    sys.exit(trio.run(main))
