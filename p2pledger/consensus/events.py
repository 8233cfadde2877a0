"""The events that a replica handles. A reply names its request, so that a stale reply can be dropped."""

from typing import Literal, TypeAlias

from p2pledger.chain.block import Header
from p2pledger.consensus.messages import Certificate, Signed
from p2pledger.moved import names_of
from p2pledger.primitives.codec import Value
from p2pledger.primitives.ids import BlockHash, Epoch, Height, ValidatorId, View


class Verified(Value, frozen=True):
    """A message whose signature, certificates and author have been checked. Only `verification` creates these."""

    signed: Signed


class Received(Value, frozen=True):
    """A message from another validator, or the replica's own message after it was signed."""

    verified: Verified


class CertificateReceived(Value, frozen=True):
    """A verified commit certificate, from any source."""

    certificate: Certificate


class ProposalBuilt(Value, frozen=True):
    """The reply to `BuildProposal`: the engine has built a block for the primary to propose."""

    epoch: Epoch
    view: View
    header: Header


class ProposalChecked(Value, frozen=True):
    """The reply to `CheckProposal`: the block is valid and we hold its bodies. An invalid block gets no reply."""

    epoch: Epoch
    view: View
    height: Height
    block_hash: BlockHash


class BlockHeld(Value, frozen=True):
    """The reply to `FetchBodies`: we now hold all of the block's batch bodies."""

    header: Header


class HeaderLearned(Value, frozen=True):
    """The reply to `FetchHeader`: the header has arrived. The block's batch bodies may still be missing."""

    header: Header


class CaughtUp(Value, frozen=True):
    """Block sync has committed and applied the blocks up to `header`, which `certificate` certifies."""

    header: Header
    certificate: Certificate


class TimerFired(Value, frozen=True):
    """A timer has expired. The event is stale unless `generation` is the timer's current one."""

    timer: Literal["progress", "retransmit"]
    generation: int


class LastHeightKnown(Value, frozen=True):
    """Execution has adopted an epoch change, so the current epoch ends at this height (P17)."""

    height: Height


class WorkChanged(Value, frozen=True):
    """A new block is now needed, or is no longer needed: for transactions, unpublished roots or a heartbeat (P8)."""

    has_work: bool


class PrimaryUnfair(Value, frozen=True):
    """The primary has left a batch out of its blocks for four timeouts, and no backlog explains that (P24)."""

    view: View


class ValidatorWaits(Value, frozen=True):
    """An up-to-date validator has waited alone in the next view for so long that we should change views too (P10b)."""

    view: View
    author: ValidatorId


class PeerStatus(Value, frozen=True):
    """The epoch, view and committed height that another validator reports (P16)."""

    author: ValidatorId
    epoch: Epoch
    view: View
    is_active: bool
    committed: Height


class RestartQueryAnswered(Value, frozen=True):
    """A validator's answer to our inquiry after a restart: our newest signed messages that it holds, verified (P20)."""

    author: ValidatorId
    own: tuple[Verified, ...]


Event: TypeAlias = (
    Received
    | CertificateReceived
    | ProposalBuilt
    | ProposalChecked
    | BlockHeld
    | HeaderLearned
    | CaughtUp
    | TimerFired
    | LastHeightKnown
    | WorkChanged
    | PrimaryUnfair
    | ValidatorWaits
    | PeerStatus
    | RestartQueryAnswered
)


__getattr__ = names_of(__name__)
