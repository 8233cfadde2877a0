"""The client library: submit transactions to a chain, query it, and verify the nodes' proofs.

This example prints every request that was ever made for a patient's records:

    import sys
    from pathlib import Path
    import trio
    from p2pledger.client import VerifiedGenesis, Node, Wallet, open_ledger, parse_genesis

    async def main(genesis, wallet, member, host, port):
        founding = VerifiedGenesis(parse_genesis(Path(genesis).read_bytes()))
        hospital = next(card for card in founding.genesis.cards if card.name == member)
        patient = Wallet.load(Path(wallet)).at(hospital.organisation)
        async with open_ledger(founding, [Node(host, int(port), hospital.node)], patient.signing) as ledger:
            for line in (await ledger.log(patient.did)).lines:
                print(line.time_ms, line.reader.hex(), line.purpose, line.decision)

    trio.run(main, *sys.argv[1:])

`await ledger.submit(operation)` submits a transaction; the operations are in `p2pledger.health`.
`p2pledger.wallet` manages keys, `p2pledger.records` reads encrypted records, and `p2pledger.records.audit` builds
reports. Pass `epochs=Epochs(founding, file)` to `open_ledger` to cache the chain's validator sets between runs.
"""

TYPE_CHECKING = False  # importing `typing` for this would take as long as starting Python
if TYPE_CHECKING:
    from p2pledger.chain.genesis import VerifiedGenesis, parse_genesis
    from p2pledger.client.epochs import Epochs
    from p2pledger.client.ledger import LedgerClient, open_ledger
    from p2pledger.client.links import Node
    from p2pledger.primitives.errors import Rejected, Unavailable
    from p2pledger.wallet.keyring import OrganisationWallet, Wallet

_MODULES = {
    "Epochs": "client.epochs",
    "LedgerClient": "client.ledger",
    "Node": "client.links",
    "OrganisationWallet": "wallet.keyring",
    "Rejected": "primitives.errors",
    "Unavailable": "primitives.errors",
    "VerifiedGenesis": "chain.genesis",
    "Wallet": "wallet.keyring",
    "open_ledger": "client.ledger",
    "parse_genesis": "chain.genesis",
}
"""The module of each exported name. Names are imported on first use, so that commands start quickly."""

__all__ = [
    "Epochs",
    "Founding",  # The released name of VerifiedGenesis.
    "LedgerClient",
    "Node",
    "OrganisationWallet",
    "Rejected",
    "Unavailable",
    "VerifiedGenesis",
    "Wallet",
    "open_ledger",
    "parse_genesis",
]


def __getattr__(name: str) -> object:
    if name not in _MODULES:
        from p2pledger.moved import names_of

        return names_of(__name__, stacklevel=3)(name)
    import importlib

    return getattr(importlib.import_module(f"p2pledger.{_MODULES[name]}"), name)
