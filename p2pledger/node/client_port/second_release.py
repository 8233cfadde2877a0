"""Recognise the proven replies that programs of release 0.2.0 cannot read, or would misread.

Protocol version 3 gave some values a new form. A node cannot convert them, because they are hashed into their proofs.
"""

from collections.abc import Iterable
from itertools import takewhile

from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.chain.genesis import ExtendedParameters, Parameters, VerifiedGenesis
from p2pledger.consensus.anchor import Anchor
from p2pledger.engine.engine import Engine
from p2pledger.execution import keys
from p2pledger.execution.epoch_configs import decode_epoch_config
from p2pledger.execution.proposals import ExtendedParametersChange, decode_proposal
from p2pledger.health import state_keys
from p2pledger.health.access.contracts import decode_access
from p2pledger.health.access.log import decode_line
from p2pledger.health.wire import api
from p2pledger.network.port import Session
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.state.view import StateView

VERSION = 2
"""The newest protocol version of release 0.2.0."""
_PATH_MAX = 42
"""The hashes in a state proof of depth 6."""
_PORTALS_TIMEOUT_MS = 30_000
"""How long the portal's pages wait for a receipt. Nothing else shows that such a session is theirs."""
_PAPER = encode("paper")
_NEW_PARAMETERS = "the chain parameters of protocol version 3"
_PAPER_FORMS = "an access that a paper consent or objection has decided"


def can_join(founding: VerifiedGenesis) -> bool:
    """Return whether release 0.2.0 accepts this genesis."""
    return founding.genesis.version <= VERSION


def may_be(session: Session, founding: VerifiedGenesis) -> bool:
    """Return whether a client is, or could be, of release 0.2.0."""
    program = session.program
    return program.reads <= VERSION if program.is_known else can_join(founding)


def refusal(reason: str) -> Rejected:
    """Return the refusal that tells the user to upgrade. Release 0.2.0 follows this code with fitting advice."""
    return Rejected(
        Code.E_UNKNOWN_KIND,
        f"p2pledger 0.2.0 and earlier cannot check {reason}; upgrade this program to 0.3.0 or later",
    )


def reads_parameters(parameters: Parameters) -> bool:
    """Return whether release 0.2.0 can decode these chain parameters."""
    return not isinstance(parameters, ExtendedParameters)


def obstacle(request: api.Query, reply: api.Reply, engine: Engine) -> str | None:
    """Return what release 0.2.0 cannot check in this reply, in words, or None if it can use the reply."""
    charters = engine.charters
    match request, reply:
        case _, api.StateReply() | api.LogReply() if len(reply.proof.path) > _PATH_MAX:
            return "the proofs of the deeper state tree that the members have voted for"
        case api.GetState(), api.StateReply():
            in_value = _in_value(request.key, reply.value) or _in_absence(request.key, reply.value, engine)
            return in_value or in_anchor(reply.anchor, charters)
        case _, api.LogReply():
            return _in_lines((*reply.lines, *reply.newer)) or in_anchor(reply.anchor, charters)
        case _, api.LineReply():
            return _in_lines([reply.line]) or in_anchor(reply.evidence.anchor, charters)
        case api.AwaitReceipt(), api.ReceiptReply() if reply.evidence and request.timeout_ms != _PORTALS_TIMEOUT_MS:
            return in_anchor(reply.evidence.anchor, charters)
    return None


def in_anchor(anchor: Anchor, charters: EpochConfigs) -> str | None:
    """Return why release 0.2.0 cannot verify a finality proof: it cannot follow the epochs up to its validators."""
    last = anchor.headers[-1]
    *_, reached = takewhile(lambda one: reads_parameters(one.parameters), charters.known[: last.epoch + 1])
    if reached.validators.hash == last.validators_hash:
        return None
    return f"the signatures of validators that have changed since the vote for {_NEW_PARAMETERS}"


def _in_value(key: bytes, value: bytes | None) -> str | None:
    if value is None:
        return None
    if key in (keys.CHARTER, keys.ADOPTED) and not reads_parameters(decode_epoch_config(value).parameters):
        return _NEW_PARAMETERS
    if key[:1] == keys.PROPOSAL and isinstance(decode_proposal(value).change, ExtendedParametersChange):
        return f"a proposal for {_NEW_PARAMETERS}"
    if key[:1] == state_keys.ACCESS and decode_access(value).basis == "paper":
        return _PAPER_FORMS
    return None


def _in_absence(key: bytes, value: bytes | None, engine: Engine) -> str | None:
    """Keep `audit releases` from taking an expired access for one that was never allowed."""
    if value is None and key[:1] == state_keys.RELEASED and engine.charters.newest.rules > VERSION:
        return _in_missing_access(key[1:17], engine.executor.state)
    return None


def _in_missing_access(access_id: bytes, state: StateView) -> str | None:
    if state.get(state_keys.access(access_id)) or state.get(state_keys.recovery(access_id)):
        return None
    return f"access {access_id.hex()}, because from protocol version 3 on only the patient's log keeps old accesses"


def _in_lines(lines: Iterable[bytes]) -> str | None:
    return _PAPER_FORMS if any(_PAPER in data and decode_line(data).basis == "paper" for data in lines) else None
