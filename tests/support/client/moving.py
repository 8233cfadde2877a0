"""A chain whose members change: epoch after epoch with consensus keys that nobody had before."""

from msgspec.structs import replace

from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import EpochConfig, NextEpochConfig, first_epoch_config
from p2pledger.client.epochs import Epochs
from p2pledger.consensus.anchor import Anchor
from p2pledger.consensus.certificates import build_certificate
from p2pledger.consensus.epoch_change import EpochChangeProof
from p2pledger.consensus.messages import Certificate, ballot_statement
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import Epoch, Height, ValidatorId, View
from tests.support.client.chain import SEATS, Chain
from tests.support.ledger.ledger import key


class MovingChain(Chain):
    """As `Chain`, until somebody calls `move`."""

    def __init__(self) -> None:
        self._later: list[EpochConfig] = []
        self._next: NextEpochConfig | None = None
        self.keys: dict[bytes, SigningKey] = {
            key(f"validator of {name}").public: key(f"validator of {name}") for name in SEATS
        }
        super().__init__()

    def charter(self, epoch: int = -1) -> EpochConfig:
        """Of an epoch, or of the newest."""
        return [first_epoch_config(self.founding), *self._later][epoch]

    def adopt(self, rules: int) -> None:
        """The same members go on with other rules."""
        seats = self.charter().validators.members
        self._pass_on(NextEpochConfig(rules, self._following, Height(self.height + 2), seats, self.founding.parameters))
        self.tick()
        self.tick()

    def move(self, times: int = 1, who: str = "newcomer") -> None:
        """Four others follow those who vote now, so many times; then what has happened can be proven again."""
        for _ in range(times):
            epoch, seats = self._following, self.charter().validators.members
            heirs = {key(f"{who} {epoch} of {seat.organisation.hex()}"): seat for seat in seats}
            self.keys |= {heir.public: heir for heir in heirs}
            members = tuple(replace(seat, id=ValidatorId(heir.public)) for heir, seat in heirs.items())
            self._pass_on(NextEpochConfig(1, epoch, Height(self.height + 2), members, self.founding.parameters))
        self.tick()
        self.tick()

    @property
    def _following(self) -> Epoch:
        return Epoch(self.charter().epoch + 1)

    def _pass_on(self, following: NextEpochConfig) -> None:
        self._next = following
        self.tick()
        self._next, last = None, self.headers[-1]
        self.passages.append(EpochChangeProof(last, self.certificate(last), following))
        self._later.append(following.after(last))

    def header(self) -> Header:
        charter = self.charter()
        return replace(
            super().header(),
            version=charter.rules,
            epoch=charter.epoch,
            validators_hash=charter.validators.hash,
            next_validators_hash=None if self._next is None else self._next.hash,
        )

    def certificate(self, header: Header, signers: tuple[str, ...] = (), prefix: str = "") -> Certificate:
        """By those who vote in the header's epoch."""
        voters = self.charter(header.epoch).validators
        bare = Certificate("commit", header.epoch, View(0), header.height, header.hash, ())
        signed = {one.id: self.keys[one.id].sign(ballot_statement(self.chain, bare, one.id)) for one in voters.members}
        return build_certificate("commit", (header.epoch, View(0), header.height), header.hash, signed, voters)

    def anchor(self, height: int) -> Anchor:
        """None goes beyond the end of an epoch, whose last block has a certificate of its own."""
        header = self.headers[height - 1]
        return (
            super().anchor(height)
            if header.next_validators_hash is None
            else Anchor((header,), self.certificate(header))
        )


def lived(epochs: int, who: str = "newcomer") -> MovingChain:
    """A patient's records were asked for, then the members changed so many times."""
    chain = MovingChain()
    assert chain.grant() == Code.OK
    assert chain.ask() == Code.OK
    chain.tick()
    chain.move(epochs, who)
    return chain


def known(chain: MovingChain) -> Epochs:
    """What a client has learnt that was there all the time."""
    epochs = Epochs(chain.founding)
    epochs.learn(chain.passages)
    return epochs
