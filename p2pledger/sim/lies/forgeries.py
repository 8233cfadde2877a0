"""Build consensus lies that would pay if they were believed, such as a lock on a block that nobody has prepared.

One altered field seldom gives such a lie, because its parts must agree. Here each lie is drawn as a combination: a
block, a certificate for it that is forged or is genuine but proves something else, and a message that carries both.
"""

from collections import deque
from random import Random

from msgspec.structs import replace

from p2pledger.chain.block import Header
from p2pledger.chain.statement import Claim
from p2pledger.consensus.messages import (
    Certificate,
    Commit,
    Kind,
    NewView,
    Prepare,
    PrePrepare,
    Signed,
    SignedClaim,
    ViewChange,
    Vote,
)
from p2pledger.primitives.ids import BlockHash, Epoch, Height, Millis, Signature, ValidatorId, View
from p2pledger.sim.lies.signing import OUTSIDER, Liar

_RECENT = 6


class Forgeries:
    """What one liar has overheard, and the lies that it can make of that."""

    def __init__(self, liar: Liar, chance: Random) -> None:
        self._liar, self._chance = liar, chance
        self.headers: dict[BlockHash, Header] = {}
        """The blocks that were proposed, and those that the liar has made up."""
        self._votes: dict[Certificate, dict[int, Signature]] = {}
        """The signatures by seat, for each certificate without its votes."""
        self.genuine: list[Certificate] = []
        """A certificate for each quorum that the liar has seen."""
        self._changes: deque[Signed] = deque(maxlen=64)

    def hear(self, signed: Signed) -> None:
        """Remember an honest message of the liar's replica or of a peer."""
        message, validators = signed.message, self._liar.replica().validators
        match message:
            case PrePrepare():
                self.headers[message.block_hash] = message.header
            case Prepare() | Commit() if (seat := validators.index(message.author)) is not None:
                kind: Kind = "prepare" if isinstance(message, Prepare) else "commit"
                blank = Certificate(kind, message.epoch, message.view, message.height, message.block_hash, ())
                votes = self._votes.setdefault(blank, {})
                if seat not in votes:
                    votes[seat] = signed.signature
                    if kind == "prepare" and len(votes) == validators.q - 1:  # Our own vote may stay a secret.
                        own = self._liar.vote(blank)
                        votes[own.seat] = own.signature
                    self.genuine += [self._filled(blank)] if len(votes) == validators.q else []
            case ViewChange():
                self._changes.append(signed)

    def _filled(self, blank: Certificate) -> Certificate:
        return replace(blank, votes=tuple(Vote(*vote) for vote in sorted(self._votes.get(blank, {}).items())))

    # Blocks and certificates

    def rival(self, header: Header) -> Header:
        """Return another block that would be valid in the same place."""
        rival = replace(header, time_ms=Millis(header.time_ms ^ self._chance.randint(1, 3)))
        self.headers[rival.hash] = rival
        return rival

    def _block(self) -> Header:
        """Return a rival of a recent block, or a block above them."""
        replica = self._liar.replica()
        header = self._chance.choice([replica.window.committed, *replica.accepted.blocks.values()])
        if self._chance.random() < 0.5:
            later_ms = Millis(header.time_ms + 4)
            header = replace(header, height=Height(header.height + 1), parent=header.hash, time_ms=later_ms)
        return self.rival(replace(header, epoch=replica.epoch))

    def forge(self, blank: Certificate) -> Certificate:
        """Fill a certificate with votes in one of the ways that are open to a single validator."""
        validators, own = self._liar.replica().validators, self._liar.vote(blank)
        borrowed = self.genuine[-1].votes if self.genuine else ()
        options = [
            (),
            (own,),
            (own,) * validators.q,
            borrowed,
            tuple(own if vote.seat == own.seat else vote for vote in borrowed),
            tuple(Vote(seat, own.signature) for seat in range(validators.q)),
            tuple(Vote(seat, own.signature) for seat in (own.seat, *range(validators.n, 2 * validators.n)))[
                : validators.q
            ],
        ]
        return replace(blank, votes=self._chance.choice(options))

    def certificate(self, kind: Kind, view: int) -> Certificate:
        """Return a forged certificate of this kind and view, or real votes that are too few, too old or of any kind."""
        chance = self._chance
        if self.genuine and chance.random() < 0.5:
            recent = chance.choice(self.genuine[-_RECENT:])
            all_votes = self._filled(replace(recent, votes=()))
            too_few = replace(recent, votes=recent.votes[:-1])
            misplaced = self._abandoned() if kind == "commit" else self._of_earlier_epochs(view)
            return chance.choice([recent, chance.choice(self.genuine), all_votes, too_few, *misplaced[-1:] * 2])
        block = self._block()
        return self.forge(Certificate(kind, block.epoch, View(max(0, view)), block.height, block.hash, ()))

    def _abandoned(self) -> list[Certificate]:
        """Return the certificates of blocks that were prepared, but lost their heights to others."""
        final = {one.height: one.block_hash for one in self.genuine if one.kind == "commit"}
        return [one for one in self.genuine if final.get(one.height, one.block_hash) != one.block_hash]

    def _of_earlier_epochs(self, view: int) -> list[Certificate]:
        epoch = self._liar.replica().epoch
        return sorted((one for one in self.genuine if one.epoch < epoch and one.view <= view), key=lambda one: one.rank)

    def _lock(self, view: View) -> Certificate:
        """Return a lock to claim on entering a view. It may be from that very view, and so outrank all true ones."""
        if self.genuine and self.genuine[-1].view >= view and self._chance.random() < 0.5:
            return self.genuine[-1]
        return self.certificate("prepare", view - 1)

    # Messages

    def with_other_attachments(self, true: Signed) -> Signed:
        """Change what is not signed in another validator's VIEW-CHANGE or NEW-VIEW, so that its signature holds."""
        message, other = true.message, self.certificate("prepare", true.message.view - 1)
        if isinstance(message, NewView):
            changes: list[dict[str, object]] = [{"certificate": other}, {"headers": self._chain_to(other, 2)}]
            return replace(true, message=replace(message, **self._chance.choice(changes)))
        return replace(true, message=replace(message, **{self._chance.choice(["lock", "committed"]): other}))

    def draw(self) -> Signed | Certificate:
        """Return any lie that needs no occasion."""
        if self._chance.random() < 0.35:
            return self.certificate("commit", self._liar.replica().view)
        return self.message()

    def message(self) -> Signed:
        """Return a forged message of any kind, for this view or the next."""
        chance, replica = self._chance, self._liar.replica()
        if chance.random() < 0.6:
            return chance.choice([self.view_change, self.new_view])(View(replica.view + chance.randint(0, 1)))
        return self.vote(chance.choice([OUTSIDER, self._liar.me, chance.choice(replica.validators.members).id]))

    def vote(self, author: ValidatorId) -> Signed:
        """Return a vote or a proposal for a made-up block, in anybody's name."""
        replica, block = self._liar.replica(), self._block()
        epoch = Epoch(max(0, replica.epoch + self._chance.choice([0, 0, 0, -1, 1])))
        kind = self._chance.choice([Prepare, Commit, None])
        if kind is None and author != replica.primary:  # A primary would only cut its own term short.
            return self._liar.signed(PrePrepare(epoch, replica.view, block, author))
        return self._liar.signed((kind or Commit)(epoch, replica.view, block.height, block.hash, author))

    def view_change(self, view: View) -> Signed:
        """Return a VIEW-CHANGE with a doubtful lock or a doubtful commit certificate."""
        epoch, me = self._liar.replica().epoch, self._liar.me
        if self._chance.random() < 0.4:
            return self._liar.signed(ViewChange(epoch, view, None, me, None, self.certificate("commit", view - 1)))
        lock = self._lock(view)
        return self._liar.signed(ViewChange(epoch, view, _claim_of(lock), me, lock, None))

    def new_view(self, view: View) -> Signed:
        """Return a NEW-VIEW that quotes real claims, and one of the liar's or an outsider's with a doubtful lock."""
        chance, liar, replica = self._chance, self._liar, self._liar.replica()
        lock = self._lock(view)
        locks: dict[Claim | None, Certificate | None] = {None: None, _claim_of(lock): lock}
        claims = {}
        for signed in self._changes:
            change = signed.message
            if isinstance(change, ViewChange) and (change.epoch, change.view) == (replica.epoch, view):
                claims[change.author] = SignedClaim(change.author, change.claim, signed.signature)
                locks.setdefault(change.claim, change.lock)
        own = SignedClaim(OUTSIDER if chance.random() < 0.15 else liar.me, _claim_of(lock), Signature(bytes(64)))
        own = replace(own, claim=None) if chance.random() < 0.15 else own
        others = [claim for claim in claims.values() if claim.author != own.author]
        chosen = [own, *chance.sample(others, min(len(others), replica.validators.q - 1))]
        message = NewView(replica.epoch, view, tuple(sorted(chosen, key=lambda one: one.author)), None, (), liar.me)
        # Usually the tip gets its own certificate. Sometimes a lower lock is passed off as the highest.
        certificate = locks[message.tip if chance.random() < 0.8 else chance.choice(chosen).claim]
        headers = self._chain_to(certificate or lock, chance.randrange(4))
        return liar.signed(replace(liar.signed_again(message), certificate=certificate, headers=headers))

    def with_lock_of_earlier_epoch(self, true: NewView) -> Signed | None:
        """Claim a genuine lock of an earlier epoch in our own NEW-VIEW, if one outranks all the true claims."""
        liar, locks = self._liar, self._of_earlier_epochs(true.view - 1)
        if true.author != liar.me or not locks or (true.tip is not None and locks[-1].rank <= true.tip.rank):
            return None
        others = [claim for claim in true.claims if claim.author != liar.me][: len(true.claims) - 1]
        own = SignedClaim(liar.me, _claim_of(locks[-1]), Signature(bytes(64)))
        message = replace(true, claims=tuple(sorted([own, *others], key=lambda one: one.author)), headers=())
        return liar.signed(replace(liar.signed_again(message), certificate=locks[-1]))

    def _chain_to(self, certificate: Certificate, most: int) -> tuple[Header, ...]:
        chain: list[Header] = []
        header = self.headers.get(certificate.block_hash)
        while header is not None and len(chain) < most:
            chain.insert(0, header)
            header = self.headers.get(header.parent)
        return tuple(chain)


def _claim_of(lock: Certificate) -> Claim:
    return Claim(lock.view, lock.height, lock.block_hash)
