"""The references of wire messages, operations and events, from the unions that decode them."""

from collections.abc import Iterator
from pkgutil import resolve_name
from typing import Any, get_args

from docs.generate import source
from docs.generate.markdown import one_line, paragraphs, table

_WIRE = {
    "Messages between nodes": "engine.messages.PeerMessage",
    "Consensus messages": "consensus.messages.Message",
    "State sync messages": "engine.messages.TransferPart",
    "Client requests": "health.wire.api.Request",
    "Replies to clients": "health.wire.api.Reply",
    "Vault requests": "records.wire.wire.Question",
    "Vault replies": "records.wire.wire.Answer",
    "Signer requests": "node.signer.wire.SignerQuestion",
    "Signer replies": "node.signer.wire.SignerReply",
}
_ENCODING = (
    "Each is encoded as a MessagePack array of its tag and its fields, in the order shown. [Formats](formats.md) "
    "describes the encoding, framing and signatures."
)


def wire_page() -> list[str]:
    """Describe every message of the peer, client, vault and signer ports."""
    blocks = ["# Wire messages", f"These are the messages on the ports of nodes, vaults and signers. {_ENCODING}"]
    for heading, union in _WIRE.items():
        blocks += _family(heading, union)
    return blocks


def operations_page() -> list[str]:
    """Describe what transactions can contain, and what their receipts report."""
    return [
        "# Operations and events",
        "A transaction contains operations, and its receipt reports events. Programs submit an operation with "
        f"`await ledger.submit(operation)`. {_ENCODING}",
        *_family("Operations", "health.registry.AnyOperation"),
        *_family("Events", "health.registry.AnyEvent"),
    ]


def _family(heading: str, union: str) -> Iterator[str]:
    yield f"## {heading}"
    kinds: tuple[Any, ...] = get_args(resolve_name(f"p2pledger.{union}"))
    for kind in sorted(kinds, key=lambda kind: kind.__struct_config__.tag):
        fields = source.fields(kind)
        yield f"### {kind.__name__}"
        yield f"Tag {kind.__struct_config__.tag}, defined in `{kind.__module__}`."
        yield paragraphs(kind.__doc__)
        rows = [[f"`{name}`", f"`{fields[name][0]}`", one_line(fields[name][1])] for name in kind.__struct_fields__]
        yield table(["Field", "Type", "Notes"], rows)
