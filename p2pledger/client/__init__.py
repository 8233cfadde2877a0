"""The library that other programs import. It talks to nodes and believes only what they prove.

This prints who asked for a patient's records, every request since the first:

    import sys
    from pathlib import Path
    import trio
    from p2pledger.client import Founding, Node, Wallet, open_ledger, parse_genesis

    async def main(genesis, wallet, member, host, port):
        founding = Founding(parse_genesis(Path(genesis).read_bytes()))
        hospital = next(card for card in founding.genesis.cards if card.name == member)
        patient = Wallet.load(Path(wallet)).at(hospital.organisation)
        async with open_ledger(founding, [Node(host, int(port), hospital.node)], patient.signing) as ledger:
            for line in (await ledger.log(patient.did)).lines:
                print(line.time_ms, line.reader.hex(), line.purpose, line.decision)

    trio.run(main, *sys.argv[1:])

`await ledger.submit(operation)` writes (`submission.py`); the operations are in `p2pledger.health`.
`wallet/` has people's keys, `records/` what a house keeps of them sealed, `audit/` the log as tables and papers.
With `epochs=Epochs(founding, file)`, `open_ledger` remembers which members may sign, and learns it once.
"""

TYPE_CHECKING = False  # that of `typing` costs as much as starting Python
if TYPE_CHECKING:
    from p2pledger.chain.genesis import Founding, parse_genesis
    from p2pledger.client.epochs import Epochs
    from p2pledger.client.ledger import LedgerClient, open_ledger
    from p2pledger.client.links import Node
    from p2pledger.primitives.errors import Rejected, Unavailable
    from p2pledger.wallet.keyring import OrganisationWallet, Wallet

_HOMES = {
    "Epochs": "client.epochs",
    "Founding": "chain.genesis",
    "LedgerClient": "client.ledger",
    "Node": "client.links",
    "OrganisationWallet": "wallet.keyring",
    "Rejected": "primitives.errors",
    "Unavailable": "primitives.errors",
    "Wallet": "wallet.keyring",
    "open_ledger": "client.ledger",
    "parse_genesis": "chain.genesis",
}
"""They are imported when they are asked for: a command that needs one of them does not wait for all."""

__all__ = [
    "Epochs",
    "Founding",
    "LedgerClient",
    "Node",
    "OrganisationWallet",
    "Rejected",
    "Unavailable",
    "Wallet",
    "open_ledger",
    "parse_genesis",
]


def __getattr__(name: str) -> object:
    if name not in _HOMES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    import importlib

    return getattr(importlib.import_module(f"p2pledger.{_HOMES[name]}"), name)
