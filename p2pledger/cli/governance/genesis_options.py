"""Options shared by the commands that create a genesis."""

import click

from p2pledger.chain.block import FINAL_VERSION, PROTOCOL_VERSION
from p2pledger.primitives.errors import InvalidInput

RULES = click.option(
    "--rules",
    type=click.IntRange(1, PROTOCOL_VERSION),
    default=FINAL_VERSION,
    show_default=True,
    help="The protocol version that the chain starts with. Nodes and clients of release 0.1.0 need version 1, "
    "those of 0.2.0 at most version 2, and those of 0.3.0 at most version 3.",
)


def parse_pairs(given: tuple[str, ...]) -> dict[str, str]:
    """Parse KEY=VALUE arguments. Raise InvalidInput for a malformed or repeated one."""
    pairs: dict[str, str] = {}
    for text in given:
        key, separator, value = text.partition("=")
        if not separator or key in pairs:
            raise InvalidInput(f"{text!r} is not KEY=VALUE, or its key is given more than once")
        pairs[key] = value
    return pairs
