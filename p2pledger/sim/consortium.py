"""Create a consortium with deterministic keys, identical on every machine."""

import hashlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from p2pledger.chain.genesis import (
    Card,
    Genesis,
    OrganisationKind,
    Parameters,
    VerifiedGenesis,
    combine,
    sign_card,
    sign_genesis,
)
from p2pledger.chain.genesis import assemble as assemble_genesis
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.ids import AccountKey, Millis, NodeId, ValidatorId

WALL_START_MS = 1_750_000_000_000
"""The Unix time, in milliseconds, at which every simulation starts."""


def seeded_key(*parts: object) -> SigningKey:
    """Derive a signing key from a name."""
    return SigningKey(hashlib.sha256(repr(parts).encode()).digest())


def organisation(index: int) -> bytes:
    """Return the organisation id of the member with this number."""
    return hashlib.sha256(b"organisation %d" % index).digest()[:16]


@dataclass(frozen=True)
class Consortium:
    """A chain's genesis and all of its private keys."""

    founding: VerifiedGenesis
    accounts: list[SigningKey]
    consensus: list[SigningKey]
    nodes: list[SigningKey]
    """The node keys. All three lists hold the founders in genesis order, followed by the candidates."""

    def validator(self, index: int) -> ValidatorId:
        """Return a member's validator id."""
        return ValidatorId(self.consensus[index].public)


def found(
    n: int,
    parameters: Parameters,
    certificate_of: Callable[[SigningKey], bytes] = lambda key: b"",
    candidates: int = 0,
    rules: int = 1,
    application: str = "",
    kinds: Sequence[OrganisationKind] = (),
) -> Consortium:
    """Create a consortium of `n` members with one validator each. The same arguments give the same consortium.

    `certificate_of` creates the TLS certificate for a node key; by default there is none. `candidates` is the number of
    extra nodes that have keys and may become validators later. `rules` is the protocol version of the genesis,
    and `application` the name of the members' own application, if it is to have one. `kinds` are those of the first
    members in genesis order; the others are hospitals.
    """
    accounts = [seeded_key("account", i) for i in range(n + candidates)]
    consensus = [seeded_key("consensus", i) for i in range(n + candidates)]
    nodes = [seeded_key("node", i) for i in range(n + candidates)]
    kind_of = dict(zip(sorted(range(n), key=organisation), kinds, strict=False))
    cards = []
    for i in range(n):
        card = Card(
            organisation(i),
            f"Member {i}",
            kind_of.get(i, "hospital"),
            AccountKey(accounts[i].public),
            bytes(32),
            ValidatorId(consensus[i].public),
            NodeId(nodes[i].public),
            certificate_of(nodes[i]),
        )
        cards.append(sign_card(card, accounts[i]))
    genesis: Genesis = assemble_genesis(
        "Simulated", Millis(WALL_START_MS - 1_000), parameters, cards, rules, application
    )
    signed = combine(genesis, {AccountKey(key.public): sign_genesis(genesis, key) for key in accounts[:n]})
    order = {card.account: i for i, card in enumerate(genesis.cards)}
    ranked = [*sorted(range(n), key=lambda i: order[AccountKey(accounts[i].public)]), *range(n, n + candidates)]
    return Consortium(
        VerifiedGenesis(signed),
        [accounts[i] for i in ranked],
        [consensus[i] for i in ranked],
        [nodes[i] for i in ranked],
    )
