"""Rebuild the lost vote journal of a validator without which there is no quorum (docs/protocol.md, P20).

A validator that has lost its journal stays silent until the others have committed blocks without it. With one or two
validators they never can, so the silence has to be ended on the stopped node.

With two, the other validator is in every quorum. Its journal has every block that may have been committed, and our key
cannot have got more than one view ahead of it. The new journal therefore begins with a VIEW-CHANGE for a view in which
our key has signed nothing, and the other validator follows (P10). The only validator of a chain has nobody to ask, and
can continue only by abandoning the blocks that its ledger lacks.
"""

from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

import trio

from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.chain.statement import Claim
from p2pledger.client.time_display import moment
from p2pledger.consensus.journal import JournalRecord, LockRecord, ViewRecord, VoteRecord
from p2pledger.consensus.messages import Commit, Message, Prepare, PrePrepare, Signed, ViewChange
from p2pledger.consensus.replica import Replica
from p2pledger.consensus.verification import verify_message
from p2pledger.engine.diagnosis import ProblemKind
from p2pledger.engine.epochs import load_epoch_configs
from p2pledger.engine.messages import ConditionRequest, Inquiry, InquiryAnswer
from p2pledger.engine.ports import LedgerStore, PutJournal
from p2pledger.home.files import replace_file
from p2pledger.home.home import Home
from p2pledger.home.paths import exists
from p2pledger.network.link import Connected, Frames
from p2pledger.network.peers import Peer
from p2pledger.network.status_api import Report
from p2pledger.node.home.damage import require_sound_state
from p2pledger.node.home.ledger import stopped_ledger
from p2pledger.node.home.links import ANSWER_S, linked, messages_in, peers_of, report_in
from p2pledger.node.storage.ledger import LmdbLedgerStore
from p2pledger.node.storage.sign_floor import SignFloor
from p2pledger.node.storage.state_store import LmdbStateStore
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import ConfigError, InvalidInput, Unavailable
from p2pledger.primitives.ids import Height, NodeId, View

VIEWS_SKIPPED = 2
"""Our key may have left the other validator's view alone (P9), but cannot have gone further without it (P8, P10)."""
_CATCH_UP = "Start this node, wait until 'p2pledger doctor' shows both nodes at the same height, stop it, and try again"
_HARMLESS = frozenset(
    {
        *(ProblemKind.QUORUM_MISSING, ProblemKind.CHAIN_STANDS, ProblemKind.VOTES_MISSING),
        *(ProblemKind.MEMBER_AWAY, ProblemKind.MEMBER_SILENT, ProblemKind.MEMBER_CLOCK_OFF),
        *(ProblemKind.CLOCK_OFF, ProblemKind.CLOCK_SET, ProblemKind.CHAIN_TIME_AHEAD),
        *(ProblemKind.DISK_FULL, ProblemKind.ARCHIVE_FAILED, ProblemKind.LINES_MISSING),
    }
)
"""The problems that the other validator may have. A node reports some of the others in place of JOURNAL_OLD."""


@dataclass(frozen=True, slots=True)
class Testimony:
    """What the other validator says about itself, and about our key."""

    epoch: int
    view: int
    height: int
    problems: frozenset[str]
    """The `ProblemKind`s that its node reports."""
    statements: Sequence[Signed]
    """The newest message of each kind that it holds from us. They are not verified yet."""


@dataclass(frozen=True, slots=True)
class Rebuilt:
    """Where the validator will vote again."""

    height: Height
    view: View


def rebuild_from_peer(home: Home) -> Rebuilt:
    """Let one of two validators vote again, with a journal that is rebuilt from what the other knows.

    Raises ConfigError, InvalidInput or Unavailable, and then changes nothing.
    """
    with silent_validator(home) as silent:
        if silent.is_alone:
            raise InvalidInput(
                f"this is the only validator, so no other node has the blocks after height {silent.ledger.tip()}. If "
                "the old disk still exists, put its vote journal back. Otherwise add --abandon-later-blocks: every "
                "consent, restriction, erasure and log line in those blocks is then lost, and their receipts will "
                "contradict the chain. If another member has joined since the backup, that would fork the chain"
            )
        return silent.rebuild(_ask_peer(home, silent.replica))


def abandon_later_blocks(home: Home) -> Rebuilt:
    """Let the only validator vote again from the last block in its ledger. Raises ConfigError or InvalidInput."""
    with silent_validator(home) as silent:
        if not silent.is_alone:
            raise InvalidInput("the other validator has the later blocks, so leave out --abandon-later-blocks")
        _note_abandoned(home.layout.abandoned_blocks, silent.ledger)
        return silent.begin_view(silent.replica.view, ())


def _note_abandoned(file: Path, ledger: LedgerStore) -> None:
    """Record the loss for `doctor` and `member losses`, because the chain itself will show no trace of it."""
    last = ledger.block(ledger.tip())
    line = f"the blocks after height {ledger.tip()}" + ("" if last is None else f", {moment(last.header.time_ms)}")
    earlier = file.read_text().splitlines() if exists(file) else []
    replace_file(file, "".join(f"{one}\n" for one in dict.fromkeys([*earlier, line])).encode())


@dataclass(frozen=True, slots=True)
class SilentValidator:
    """A stopped validator that has lost its vote journal, and whose silence no other validator can end."""

    ledger: LmdbLedgerStore
    floor: SignFloor
    charters: EpochConfigs
    replica: Replica

    @property
    def is_alone(self) -> bool:
        return self.replica.validators.n == 1

    def rebuild(self, peer: Testimony) -> Rebuilt:
        """Write a journal that agrees with the other validator. Raises InvalidInput or Unavailable."""
        if ProblemKind.JOURNAL_OLD in peer.problems:
            raise InvalidInput(
                "the other validator has lost its vote journal too, so nobody knows which blocks were committed. One "
                "of you must put back the journal from the old disk"
            )
        if (peer.epoch, peer.height) != (self.replica.epoch, self.ledger.tip()):
            raise Unavailable(
                f"this node is at height {self.ledger.tip()}, and the other validator at {peer.height}. {_CATCH_UP}"
            )
        if doubts := sorted(peer.problems - _HARMLESS):
            raise Unavailable(
                f"the other validator cannot vouch for its own journal while it reports {', '.join(doubts)}. Start "
                "this node, follow what 'p2pledger doctor' says about the other one, stop this node, and try again"
            )
        verified = (verify_message(one, self.charters).signed.message for one in peer.statements)
        own = [one for one in verified if (one.epoch, one.author) == (self.replica.epoch, self.replica.me)]
        return self.begin_view(peer.view, own)

    def begin_view(self, known_view: int, signed: Sequence[Message]) -> Rebuilt:
        """Journal the messages that our key has `signed`, ask for a view above all known ones, and end the silence."""
        replica, lost, tip = self.replica, self.floor.lost, self.ledger.tip()
        assert lost is not None
        views = [known_view, replica.view, *(one.view for one in signed)]
        views += [lost.view] if lost.epoch == replica.epoch else []
        views += [] if replica.lock is None else [replica.lock.view]
        view = View(max(views) + VIEWS_SKIPPED)
        # Without these votes, the node would find them at its peer and fall silent again.
        votes = [VoteRecord(one) for one in signed if _is_open(one, tip)]
        self.ledger.apply([PutJournal(one) for one in (*votes, *_view_change(replica, view))])
        self.floor.note_rebuilt(tip, view, replica.epoch)  # This comes last, so that a crash leaves the node silent.
        return Rebuilt(tip, view)


def _is_open(message: Message, tip: Height) -> bool:
    return isinstance(message, PrePrepare | Prepare | Commit) and message.height > tip


def _view_change(replica: Replica, view: View) -> Iterator[JournalRecord]:
    """Yield the records of a replica that has left its view for `view` (P9). It signs the message when it starts."""
    assert replica.me is not None
    lock, claim = replica.lock, None
    if lock is not None:
        claim = Claim(lock.view, lock.height, lock.block_hash)
        yield LockRecord(lock)
    yield ViewRecord(replica.epoch, view, False, *replica.base, None)
    yield VoteRecord(ViewChange(replica.epoch, view, claim, replica.me, lock, replica.committed_certificate))


@contextmanager
def silent_validator(home: Home) -> Iterator[SilentValidator]:
    """Open a stopped node whose journal must be rebuilt. Raises ConfigError or InvalidInput for any other node."""
    home.require_node()
    if home.config.signer.at:
        raise ConfigError(
            "a remote signer keeps this validator's vote journal. Stop the signer and the standby node for good, put "
            "the consensus key into this home, and remove signer.at. Then run 'p2pledger start --accept-resign-risk' "
            "once, and try again"
        )
    with stopped_ledger(home) as ledger:
        floor, charters = SignFloor(home.layout.sign_floor), load_epoch_configs(home.founding, ledger)
        standing = next((one for one in ledger.journal() if isinstance(one, ViewRecord)), None)
        floor.check(ledger.identity, ledger.tip(), standing)
        if floor.lost is None:
            raise InvalidInput("this node's vote journal is complete, so there is nothing to rebuild; start the node")
        yield SilentValidator(ledger, floor, charters, _restored_replica(home, charters, ledger))


def _restored_replica(home: Home, charters: EpochConfigs, ledger: LedgerStore) -> Replica:
    charter = charters.at(Height(ledger.tip() + 1))
    if home.validator not in charter.validators:
        raise InvalidInput("this home's consensus key is not in the validator set, so it has no votes to resume")
    if charter.validators.n > charter.validators.q:
        raise InvalidInput(
            "the other validators are a quorum without this one, and will end its silence by themselves. Start the "
            "node, and wait until 'p2pledger doctor' passes"
        )
    replica = Replica(charter, home.validator)
    replica.restore(ledger.journal(), ledger.block(ledger.tip()))
    return replica


def _ask_peer(home: Home, replica: Replica) -> Testimony:
    require_sound_state(home)
    with closing(LmdbStateStore(home.state, home.founding.chain, home.map_size)) as store, store.snapshot() as state:
        peers = peers_of(home, replica.validators.members, state)
    if (testimony := trio.run(_testimony, home, peers, replica.charter.rules)) is None:
        raise Unavailable("the other validator does not answer. Have its member start its node, and try again")
    return testimony


async def _testimony(home: Home, peers: dict[NodeId, Peer], rules: int) -> Testimony | None:
    report: Report | None = None
    statements: Sequence[Signed] | None = None
    with trio.move_on_after(ANSWER_S):
        async with linked(home, peers, rules) as links:
            async for event in links.events:
                if isinstance(event, Connected):
                    links.send(event.node, encode(ConditionRequest(1)))
                    links.send(event.node, encode(Inquiry(1)))
                elif isinstance(event, Frames):
                    report = report_in(event) or report
                    answers = (one.own for one in messages_in(event) if isinstance(one, InquiryAnswer))
                    statements = next(answers, statements)
                if report is not None and statements is not None:
                    status, problems = report.status, frozenset(one.kind for one in report.condition.troubles)
                    return Testimony(status.epoch, status.view, status.height, problems, statements)
    return None
