"""Options and files shared by the commands that create a genesis."""

from contextlib import suppress
from pathlib import Path

import click

from p2pledger.chain.block import FINAL_VERSION, PROTOCOL_VERSION
from p2pledger.chain.genesis import GENESIS_BYTES_MAX, ApplicationGenesis, Genesis, SignedGenesis, parse_genesis
from p2pledger.moved import names_of
from p2pledger.primitives.codec import decode
from p2pledger.primitives.errors import InvalidInput

RULES = click.option(
    "--rules",
    type=click.IntRange(1, PROTOCOL_VERSION),
    default=FINAL_VERSION,
    show_default=True,
    help="The protocol version that the chain starts with. Nodes and clients of release 0.1.0 need version 1, "
    "those of 0.2.0 at most version 2, and those of 0.3.0 at most version 3.",
)


def read_genesis_bytes(path: Path) -> bytes:
    """Read a genesis file. Raise InvalidInput if it does not exist."""
    from p2pledger.home.files import read_bounded

    try:
        return read_bounded(path, GENESIS_BYTES_MAX)
    except FileNotFoundError as error:
        raise InvalidInput(f"{path} does not exist") from error


def read_any(path: Path) -> tuple[Genesis, bool]:
    """Return the genesis in a file and whether it is signed. Raise InvalidInput if the file is not a genesis."""
    from p2pledger.chain.continuation import NextApplicationGenesis, NextGenesis

    data = read_genesis_bytes(path)
    for shape in (Genesis, NextGenesis, ApplicationGenesis, NextApplicationGenesis):
        with suppress(InvalidInput):
            return decode(shape, data, GENESIS_BYTES_MAX), False
    signed: SignedGenesis = parse_genesis(data)
    return signed.genesis, True


__getattr__ = names_of(__name__)
