"""Byzantine behaviours for the core simulation. Each alters a host's outgoing messages and signs with its own key."""

from collections.abc import Iterator
from random import Random
from typing import Protocol

from msgspec.structs import replace

from p2pledger.chain.block import Header
from p2pledger.chain.statement import Claim
from p2pledger.consensus.messages import (
    Certificate,
    Commit,
    Message,
    NewView,
    Prepare,
    PrePrepare,
    Signed,
    ViewChange,
    Vote,
)
from p2pledger.primitives.ids import Epoch, Height, Millis, View
from p2pledger.sim.core.host import Host, Wire, block_on


class ByzantineContext(Protocol):
    """What a Byzantine behaviour needs from the simulation."""

    random: Random
    now: int

    def sign_as(self, host: Host, message: Message) -> Signed:
        """Sign any message with the host's own key."""

    def know(self, header: Header) -> Header:
        """Register a new block, so that other hosts can fetch it."""


class ByzantineBehaviour(Protocol):
    """A Byzantine behaviour, which sits between a host and the network."""

    def outgoing(self, world: ByzantineContext, host: Host, wire: Wire) -> list[Wire]:
        """Return the messages to send to one receiver instead of `wire`."""


class SilentHost:
    """A host that sends nothing."""

    def outgoing(self, world: ByzantineContext, host: Host, wire: Wire) -> list[Wire]:
        return []


class WithholdingHost:
    """A host that drops half of its messages at random."""

    def outgoing(self, world: ByzantineContext, host: Host, wire: Wire) -> list[Wire]:
        return [wire] if world.random.random() < 0.5 else []


class TwinHost:
    """One of two honest replicas that share a key. It alters nothing."""

    def outgoing(self, world: ByzantineContext, host: Host, wire: Wire) -> list[Wire]:
        return [wire]


class DeceivingHost(TwinHost):
    """A host that builds invalid blocks and accepts them. The simulation recognises it by its type."""


class EquivocatingHost:
    """A primary that proposes different blocks to different validators, and votes for both."""

    def outgoing(self, world: ByzantineContext, host: Host, wire: Wire) -> list[Wire]:
        said = wire.message if isinstance(wire, Signed) else None
        if not isinstance(said, PrePrepare) or said.author != host.id:
            return [wire]
        other = world.know(replace(said.header, time_ms=Millis(said.header.time_ms + 1)))
        host.held.add(other.hash)
        votes: list[Wire] = [
            world.sign_as(host, kind(said.epoch, said.view, said.height, block, said.author))
            for kind in (Prepare, Commit)
            for block in (said.block_hash, other.hash)
        ]
        lie = world.sign_as(host, replace(said, header=other))
        chance = world.random.random()
        shown: list[Wire] = [wire, lie] if chance < 0.1 else [wire] if chance < 0.55 else [lie]
        return shown + votes


class Undercutter:
    """A primary that starts a new view and then proposes conflicting blocks at and below the view's tip (P13)."""

    def __init__(self) -> None:
        self._shown: dict[View, list[Wire]] = {}

    def outgoing(self, world: ByzantineContext, host: Host, wire: Wire) -> list[Wire]:
        said = wire.message if isinstance(wire, Signed) else None
        if not isinstance(said, NewView) or said.author != host.id or said.tip is None:
            return [wire]
        return [wire, *self.lies(world, host, said)]

    def lies(self, world: ByzantineContext, host: Host, said: NewView) -> list[Wire]:
        """Return the conflicting proposals and votes, which are the same for every receiver."""
        if said.view not in self._shown:
            tip = host.replica.committed if said.tip is None else said.tip.height
            self._shown[said.view] = list(self._undercut(world, host, said.view, tip))
        return self._shown[said.view]

    def _undercut(self, world: ByzantineContext, host: Host, view: View, tip: Height) -> Iterator[Wire]:
        parent = host.replica.window.committed
        while parent.height < tip:
            parent = world.know(block_on(parent, world.now, b"undercut %d" % view))
            host.held.add(parent.hash)
            yield world.sign_as(host, PrePrepare(Epoch(0), view, parent, host.id))
            for kind in (Prepare, Commit):
                yield world.sign_as(host, kind(Epoch(0), view, parent.height, parent.hash, host.id))


class Forger:
    """A host that forges other validators' messages and claims, all of which must be rejected."""

    def __init__(self) -> None:
        self._undercutter = Undercutter()

    def outgoing(self, world: ByzantineContext, host: Host, wire: Wire) -> list[Wire]:
        if world.random.random() < 0.7:
            return [wire]
        if isinstance(wire, Certificate):
            return [self._spoilt(world, wire)]
        if not isinstance(wire, Signed):
            return [wire]
        message = wire.message
        if isinstance(message, NewView) and message.author == host.id:
            return [
                world.sign_as(host, self._without_tip(world, message)),
                *self._undercutter.lies(world, host, message),
            ]
        if isinstance(message, Commit) and message.author == host.id:
            return [wire, self._single_signer_certificate(world, host, message)]
        forged = self._forged(world, host, wire)
        return [wire] if forged is None else [forged, wire] if world.random.random() < 0.5 else [wire, forged]

    def _single_signer_certificate(self, world: ByzantineContext, host: Host, said: Commit) -> Certificate:
        """Forge a commit certificate for an unseen block, by repeating the host's own vote q times."""
        header = world.know(block_on(host.replica.window.committed, world.now, b"forged"))
        host.held.add(header.hash)
        vote = world.sign_as(host, replace(said, height=header.height, block_hash=header.hash))
        votes = (Vote(host.seat, vote.signature),) * host.founding.validators.q
        return Certificate("commit", said.epoch, said.view, header.height, header.hash, votes)

    def _forged(self, world: ByzantineContext, host: Host, wire: Signed) -> Signed | None:
        message = wire.message
        others = [member.id for member in host.founding.validators.members if member.id != host.id]
        match message:
            case Prepare() | Commit() | PrePrepare():
                return Signed(replace(message, author=world.random.choice(others)), wire.signature)
            case ViewChange():
                if message.author != host.id:
                    return Signed(replace(message, claim=None, lock=None), wire.signature)
                lock = message.lock or message.committed
                if lock is None:
                    return None
                lock = self._spoilt(world, lock)
                claim = Claim(lock.view, lock.height, lock.block_hash)
                return world.sign_as(host, replace(message, claim=claim, lock=lock))
            case NewView():
                return None

    def _without_tip(self, world: ByzantineContext, message: NewView) -> NewView:
        claims = message.claims
        plain = [quoted for quoted in claims if quoted.claim is None] or [replace(claims[0], claim=None)]
        forged = world.random.choice(
            [
                tuple(replace(quoted, claim=None) for quoted in claims),  # not what they signed
                (plain[0],) * len(claims),  # one claim repeated
                tuple(plain),  # too few
                claims[:-1],
            ]
        )
        return replace(message, claims=forged, certificate=None, headers=())

    def _spoilt(self, world: ByzantineContext, certificate: Certificate) -> Certificate:
        votes = certificate.votes
        return world.random.choice(
            [
                replace(certificate, view=View(certificate.view + 1)),
                replace(certificate, height=Height(certificate.height + 1)),
                replace(certificate, kind="commit" if certificate.kind == "prepare" else "prepare"),
                replace(certificate, votes=(votes[0],) * len(votes)),
                replace(certificate, votes=votes[:-1]),
            ]
        )


MISDEEDS: dict[str, type[ByzantineBehaviour]] = {
    "silent": SilentHost,
    "withholder": WithholdingHost,
    "twin": TwinHost,
    "deceiver": DeceivingHost,
    "equivocator": EquivocatingHost,
    "forger": Forger,
    "undercutter": Undercutter,
}
