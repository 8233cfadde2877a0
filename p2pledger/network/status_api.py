"""Client protocol: ask a node for its status and health, or for another member's. See `ledger_api`."""

from typing import Annotated

from msgspec import Meta

from p2pledger.chain.addresses import Endpoint
from p2pledger.chain.statement import StatementKind
from p2pledger.engine.diagnosis import Problem, ValidatorHealth
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64, Bytes32, ChainId, Height, NodeId
from p2pledger.primitives.limits import VALIDATORS_MAX


class GetStatus(Record, frozen=True, tag=12):
    """Get the node's position in the chain and its links. Anybody may ask. Reply: StatusReply."""

    id: U64


class GetCondition(Record, frozen=True, tag=26):
    """Get the problems that the node sees, and its view of each validator. Anybody may ask. Reply: ConditionReply.

    Nodes of release 0.1.0 do not know this request and end the session.
    """

    id: U64


class ValidatorStatus(Record, frozen=True):
    """One other validator as this node sees it."""

    organisation: str
    node: Bytes32
    is_connected: bool
    committed: Height


class Equivocation(Record, frozen=True):
    """A validator that signed two conflicting messages for the same slot (P14)."""

    organisation: str
    validator: Bytes32
    kind: StatementKind
    epoch: U64
    view: U64
    height: U64
    """The height of the block concerned, or 0 for messages about a view."""
    recorded: Height | None
    """The block that recorded the proof on the chain. None if it is only in this node's journal."""


class StatusReply(Record, frozen=True, tag=33):
    """What `p2pledger status` shows."""

    id: U64
    chain: ChainId
    version: str
    node: Bytes32
    is_ready: bool
    epoch: U64
    view: U64
    is_active: bool
    height: Height
    executed: Height
    block_time_ms: U64
    primary: str
    """Name of the organisation whose validator is primary."""
    n: U64
    f: U64
    q: U64
    pending_transactions: U64
    view_changes: U64
    equivocations: tuple[Equivocation, ...]
    peers: tuple[ValidatorStatus, ...]


class MachineFacts(Record, frozen=True):
    """A node's disk space, protocol support and settings."""

    free_mib: U64
    """Free space on the stores' disk."""
    used_mib: U64
    """Space used by the stores."""
    rules: U64
    """The newest protocol version that the node's software supports."""
    settings: tuple[tuple[str, str], ...]
    """The settings that members can compare, by dotted name."""


class LinkedNode(Record, frozen=True):
    """A node at the other end of an observer's link."""

    name: str
    """The member's name or the observer's name in the settings, and otherwise the node id."""
    node: Bytes32
    height: Height
    """How far the node has got. A source has proven its height; an observer only claims it."""


class ObservingFacts(Record, frozen=True):
    """A node's links to the nodes that it follows (its sources) and to the observers that it serves."""

    sources: tuple[LinkedNode, ...]
    """The nodes that this one follows, if it is an observer."""
    observers: tuple[LinkedNode, ...]
    """The observers that this node serves."""
    places: U64
    """How many observers this node can serve; 0 if it serves none."""


class ConditionReply(Record, frozen=True, tag=61):
    """A node's health. The node is ready as long as none of `troubles` fails a readiness check."""

    id: U64
    validators: tuple[ValidatorHealth, ...]
    troubles: tuple[Problem, ...]
    machine: MachineFacts | None = None
    observing: ObservingFacts | None = None


class GetMember(Record, frozen=True, tag=45):
    """Get another node's own report, which this node fetches over their link. Anybody may ask. Reply: MemberReply."""

    id: U64
    node: Bytes32


class GetAddresses(Record, frozen=True, tag=200):
    """Get the client addresses that the other validators have announced. Anybody may ask. Reply: AddressesReply."""

    id: U64


class AddressesReply(Record, frozen=True, tag=201):
    """Validators' node keys, each with an unproven client address."""

    id: U64
    addresses: Annotated[tuple[tuple[NodeId, Endpoint], ...], Meta(max_length=VALIDATORS_MAX)]


class Report(Record, frozen=True):
    """A node's full report on itself."""

    status: StatusReply
    condition: ConditionReply


class MemberReply(Record, frozen=True, tag=64):
    """The other node's report, or the reason why there is none."""

    id: U64
    report: Report | None
    failure: str = ""
    is_still: bool = False
    """Whether the node is linked but does not answer."""


class GetLineStatus(Record, frozen=True, tag=170):
    """Get how many lines the node lacks, and which validators hold all. Anybody may ask. Reply: LineStatusReply."""

    id: U64


class NodeLines(Record, frozen=True):
    """How complete one node's logs are, by its own word."""

    node: NodeId
    member: str
    holds_all: bool | None
    """Whether it has every line that any validator has. None if it does not answer, or does not know yet."""
    missing: U64 | None
    """The number of lines that it has yet to fetch, as far as it has counted. None if it does not say."""
    lost: U64
    """The number of further lines that it lacks, and that its operator has accepted as lost."""


class LineStatusReply(Record, frozen=True, tag=176):
    """How complete the logs are, at this node and at each validator."""

    id: U64
    has_line_store: bool
    """False before protocol version 3, when the lines are part of the state."""
    own: NodeLines
    is_counted: bool
    """Whether the node knows all of its gaps."""
    is_written: bool
    """Whether all lines that it has taken in are on its disk."""
    is_exhausted: bool
    """Whether it has asked all other validators for each line that it lacks, in vain."""
    checked_ms_ago: U64 | None
    """The time since it last finished checking all logs, or None if it has not since it started."""
    validators: tuple[NodeLines, ...]
    copies_needed: U64
    """The number of complete copies that must remain when a disk is given up."""
