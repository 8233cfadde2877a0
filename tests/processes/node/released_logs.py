"""Prove access logs with the client library of release 0.2.0, and print how many lines are proven, and how many newer.

python released_logs.py HOME NAME PORT < PIDS
"""

import sys
from pathlib import Path

import trio

from p2pledger.client import Founding, Node, OrganisationWallet, open_ledger, parse_genesis


async def main(home: Path, name: str, port: int) -> None:
    founding = Founding(parse_genesis((home / "genesis").read_bytes()))
    card = next(card for card in founding.genesis.cards if card.name == name)
    account = OrganisationWallet.load(card.organisation, home / "keys").account
    async with open_ledger(founding, [Node("127.0.0.1", port, card.node)], account) as ledger:
        for pid in sys.stdin.read().split():
            log = await ledger.log(bytes.fromhex(pid))
            print(len(log.lines), len(log.newer))


if __name__ == "__main__":
    trio.run(main, Path(sys.argv[1]), sys.argv[2], int(sys.argv[3]))
