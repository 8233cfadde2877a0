"""The port of a vault: that of a node for its clients, with questions of its own and one of them at a time.

The service shows the organisation's node key, which callers pin from the genesis, and callers sign a hello as usual.
Whoever proves a member's node key is that custodian; any other key is a reader's. What a reader is given is decided in
`records/vault_service.py`.
"""

from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass

import structlog
import trio

from p2pledger.network.budget import Rates
from p2pledger.network.clients import ClientServer, ClientSettings, Session
from p2pledger.network.port import Dialect
from p2pledger.network.transport import TLS_TO_VAULTS
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, Rejected, StoreError, Unavailable
from p2pledger.primitives.ids import AccountKey, Bytes16, ChainId, NodeId
from p2pledger.vault.wire import (
    MEMBER_FRAME_BYTES_MAX,
    QUESTION,
    READER_FRAME_BYTES_MAX,
    REQUEST,
    Answer,
    Failed,
    Question,
)

_log = structlog.get_logger(__name__)

WORK_S_MAX = 60.0
"""For an answer to be found."""
CUSTODIAN, GATEWAY, READER = "custodian", "gateway", "reader"


def _failed(question: Question | None, code: int, words: str) -> Answer:
    if question is not None:
        _log.info("question_refused", question=type(question).__name__, code=code)
    return Failed(code, words)


VAULT = Dialect(
    requests=REQUEST,
    questions=QUESTION,
    failure=_failed,
    frame_bytes_max=MEMBER_FRAME_BYTES_MAX,
    stranger_frame_bytes_max=READER_FRAME_BYTES_MAX,
    reply_bytes_max=MEMBER_FRAME_BYTES_MAX,
    place="vault",
    stranger=READER,
    strangers="readers",
)

SETTINGS = ClientSettings(
    sessions_max=64,
    strangers_max=48,
    sessions_per_account_max=48,  # all gateways of a house have one account
    sessions_per_stranger_max=4,
    in_flight_max=1,
    pre_auth_max=64,
    silence_s=60.0,
    out_bytes_max=2 * MEMBER_FRAME_BYTES_MAX,
    unread_max=0,  # nothing is read from a caller that has not taken its last answer
    stranger_unread_max=0,
    strangers_unread_max=128 * 1024 * 1024,
    feeds_max=0,
    member_rates=Rates(bytes_per_s=64 * 1024 * 1024, frames_per_s=5_000),
    # A question costs us a manifest and our node a judgement; a whole chart is one question.
    stranger_rates=Rates(bytes_per_s=1024 * 1024, frames_per_s=20),
    strangers_rates=Rates(bytes_per_s=48 * 1024 * 1024, frames_per_s=960),
)


@dataclass(frozen=True, slots=True)
class Caller:
    """Who asks."""

    key: AccountKey
    organisation: Bytes16 | None
    """Of a custodian; None for a reader."""
    gateway: AccountKey | None = None
    """Whose session the question comes over, where that is a gateway's."""


Handler = Callable[[Caller, Question], Awaitable[Answer]]


def vault_port(
    key: SigningKey,
    certificate: bytes,
    chain: ChainId,
    members: Mapping[NodeId, Bytes16],
    handler: Handler,
    gateways: Collection[AccountKey] = (),
    settings: ClientSettings = SETTINGS,
) -> ClientServer:
    """Serves readers, custodians and gateways; `members`: node key → organisation.

    What the handler raises becomes a Failed.
    """

    async def answer(session: Session, question: Question) -> Answer:
        try:
            with trio.fail_after(WORK_S_MAX):
                organisation = members.get(NodeId(session.account))
                carrier = session.connection.account
                gateway = carrier if carrier in gateways else None
                return await handler(Caller(session.account, organisation, gateway), question)
        except trio.TooSlowError as error:
            raise Rejected(Code.E_BUSY, f"no answer within {WORK_S_MAX:g} s; try again later") from error
        except StoreError as error:
            _log.error("store_failed", error=str(error))
            raise Rejected(Code.E_UNAVAILABLE, "this vault's store does not answer as it should") from error
        except Unavailable as error:
            raise Rejected(Code.E_UNAVAILABLE, str(error)) from error

    def role_of(account: AccountKey) -> str:
        if account in gateways:
            return GATEWAY
        return CUSTODIAN if NodeId(account) in members else READER

    return ClientServer(
        key, certificate, chain, answer, role_of, settings=settings, transport=TLS_TO_VAULTS, dialect=VAULT
    )
