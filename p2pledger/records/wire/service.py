"""The vault service's network port. It works like a node's client port, with its own requests and one in flight at a
time.

The service presents the organisation's node key, which callers pin from the genesis, and callers sign the usual hello.
A caller that proves a member's node key is that custodian; any other key is treated as a reader's. What a reader may
receive is decided in `records/vault_service.py`.
"""

from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass, replace

import structlog
import trio

from p2pledger.network.budget import Rates
from p2pledger.network.clients import ClientServer, ClientSettings, Session
from p2pledger.network.port import Dialect
from p2pledger.network.transport import TLS_TO_VAULTS
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, Rejected, StoreError, Unavailable
from p2pledger.primitives.ids import AccountKey, Bytes16, ChainId, NodeId
from p2pledger.records.wire.wire import (
    MEMBER_FRAME_BYTES_MAX,
    QUESTION,
    READER_FRAME_BYTES_MAX,
    REQUEST,
    Answer,
    Failed,
    Question,
)
from p2pledger.service.database.errors import DatabaseError

_log = structlog.get_logger(__name__)

WORK_S_MAX = 60.0
"""The time limit for handling one request."""
CUSTODIAN, GATEWAY, READER = "custodian", "gateway", "reader"


def _failed(question: Question | None, code: int, detail: str) -> Answer:
    if question is not None:
        _log.info("question_refused", question=type(question).__name__, code=code)
    return Failed(code, detail)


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
    sessions_per_account_max=48,  # All of an organisation's gateways share one account.
    sessions_per_stranger_max=4,
    in_flight_max=1,
    pre_auth_max=64,
    silence_s=60.0,
    out_bytes_max=2 * MEMBER_FRAME_BYTES_MAX,
    unread_max=0,  # Read nothing more from a caller until it has received its last reply.
    stranger_unread_max=0,
    strangers_unread_max=128 * 1024 * 1024,
    feeds_max=0,
    member_rates=Rates(bytes_per_s=64 * 1024 * 1024, frames_per_s=5_000),
    # Each request makes us read a manifest and our node evaluate an access. One request can cover a whole chart.
    stranger_rates=Rates(bytes_per_s=1024 * 1024, frames_per_s=20),
    strangers_rates=Rates(bytes_per_s=48 * 1024 * 1024, frames_per_s=960),
)


def settings_for(sessions_max: int) -> ClientSettings:
    """Return the settings of a vault with this many sessions. Readers, or one account, may take three quarters."""
    share = sessions_max * 3 // 4
    per_account_max = max(share, SETTINGS.sessions_per_account_max)
    return replace(SETTINGS, sessions_max=sessions_max, strangers_max=share, sessions_per_account_max=per_account_max)


@dataclass(frozen=True, slots=True)
class Caller:
    """The authenticated sender of a request."""

    key: AccountKey
    organisation: Bytes16 | None
    """The custodian's organisation; None for a reader."""
    gateway: AccountKey | None = None
    """The gateway whose connection carried the request, if any."""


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
    """Create the server for readers, custodians and gateways. `members` maps node keys to organisations.

    Errors raised by the handler are sent as `Failed` replies.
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
        except DatabaseError as error:
            _log.error("store_failed", error=str(error))
            raise Rejected(Code.E_UNAVAILABLE, "this vault's database is unavailable; try again later") from error
        except StoreError as error:
            _log.error("store_failed", error=str(error))
            raise Rejected(
                Code.E_UNAVAILABLE, "this vault's object store has failed; its log has the details"
            ) from error
        except Unavailable as error:
            raise Rejected(Code.E_UNAVAILABLE, str(error)) from error

    def role_of(account: AccountKey) -> str:
        if account in gateways:
            return GATEWAY
        return CUSTODIAN if NodeId(account) in members else READER

    return ClientServer(
        key, certificate, chain, answer, role_of, settings=settings, transport=TLS_TO_VAULTS, dialect=VAULT
    )
