"""How a client asks a node how it is, and what it answers; see `api`."""

from p2pledger.chain.statement import StatementKind
from p2pledger.engine.diagnosis import Problem, Seen
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64, Bytes32, ChainId, Height


class GetStatus(Record, frozen=True, tag=12):
    id: U64


class GetCondition(Record, frozen=True, tag=26):
    """What is wrong as the node sees it, and how it sees every validator; for anybody. Reply: ConditionReply.

    Nodes of 0.1.0 do not know it and end the session.
    """

    id: U64


class ValidatorStatus(Record, frozen=True):
    """One other validator as this node sees it."""

    organisation: str
    node: Bytes32
    is_connected: bool
    committed: Height


class Equivocation(Record, frozen=True):
    """A validator that said two things at one place (P14)."""

    organisation: str
    validator: Bytes32
    kind: StatementKind
    epoch: U64
    view: U64
    height: U64
    """Of the block that it spoke about; 0 for statements about a view."""
    recorded: Height | None
    """The block that put the proof onto the chain; None: only this node has it, in its journal."""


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
    """What a node runs on, and how it is set."""

    free_mib: U64
    """On the disk of its stores."""
    used_mib: U64
    """By its stores."""
    rules: U64
    """The newest that its program knows."""
    settings: tuple[tuple[str, str], ...]
    """Those that members can compare, by their dotted names."""


class LinkedNode(Record, frozen=True):
    """A node at the other end of an observer's link."""

    name: str
    """Of its member, or as the settings have it; else its id."""
    node: Bytes32
    height: Height
    """How far it is: proven by a source, said by an observer."""


class ObservingFacts(Record, frozen=True):
    """Links without votes."""

    sources: tuple[LinkedNode, ...]
    """Whom this node follows, if it is an observer."""
    observers: tuple[LinkedNode, ...]
    """Whom it serves."""
    places: U64
    """For how many it has room; 0: it serves none."""


class ConditionReply(Record, frozen=True, tag=61):
    """The node is ready while no trouble breaks a check."""

    id: U64
    validators: tuple[Seen, ...]
    troubles: tuple[Problem, ...]
    machine: MachineFacts | None = None
    observing: ObservingFacts | None = None


class GetMember(Record, frozen=True, tag=45):
    """How another node is, by its own words, which this one gets over their link; for anybody. Reply: MemberReply."""

    id: U64
    node: Bytes32


class Report(Record, frozen=True):
    """All that a node says of itself."""

    status: StatusReply
    condition: ConditionReply


class MemberReply(Record, frozen=True, tag=64):
    """What the other node has said, or why it has said nothing."""

    id: U64
    report: Report | None
    failure: str = ""
    is_still: bool = False
    """It has a link and does nothing."""
