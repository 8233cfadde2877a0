"""The client protocol: the requests that a node's client port accepts, and its replies.

Every request has an id, which its reply repeats. `network.ledger_api` defines the messages that do not depend on the
health application, and the other `*_api` modules define further requests by topic.
"""

# ruff: noqa: PLC0414 -- the ledger's messages are re-exported, so that clients find the whole protocol here

from dataclasses import replace
from typing import Annotated, TypeAlias

from msgspec import Meta

from p2pledger.consensus.anchor import Anchor, ReceiptEvidence
from p2pledger.health.key_release.policy import RecordOpening, ReleaseRequest
from p2pledger.health.key_release.recovery_release import ShareRequest
from p2pledger.health.wire.bulk_read_api import AffairsQuery, ValuesReply
from p2pledger.health.wire.contract_api import FollowContract, GetRows, RowsReply, TrialReply, TryCall
from p2pledger.health.wire.copy_api import FollowRows, RowChanges
from p2pledger.health.wire.dry_run_api import ForeseeReply, JudgeQuery, PoliciesReply
from p2pledger.health.wire.feed_api import FeedReply, Subscribe
from p2pledger.health.wire.held_lines_api import LineAnswer, LineQuery
from p2pledger.health.wire.lease_api import LeaseQuery, LeasesChanged, LeasesReply
from p2pledger.health.wire.medicine_api import HoldersReply, MedicineQuery, PackContentsReply
from p2pledger.health.wire.patient_api import (
    AppointmentsReply,
    ConsentStateReply,
    GetAppointments,
    GetConsentState,
    GetMergedConsents,
    MergedConsentsReply,
)
from p2pledger.health.wire.share_api import CountShares, ProbeShare, ShareCountsReply
from p2pledger.moved import names_of
from p2pledger.network import ledger_api
from p2pledger.network.epoch_api import GetPassages, PassagesReply
from p2pledger.network.ledger_api import DETAIL_CHARS_MAX as DETAIL_CHARS_MAX
from p2pledger.network.ledger_api import Accepted as Accepted
from p2pledger.network.ledger_api import AccountReply as AccountReply
from p2pledger.network.ledger_api import AwaitReceipt as AwaitReceipt
from p2pledger.network.ledger_api import BlockReply as BlockReply
from p2pledger.network.ledger_api import Challenge as Challenge
from p2pledger.network.ledger_api import CurrentReply as CurrentReply
from p2pledger.network.ledger_api import Failure as Failure
from p2pledger.network.ledger_api import GetAccount as GetAccount
from p2pledger.network.ledger_api import GetBlock as GetBlock
from p2pledger.network.ledger_api import GetCurrent as GetCurrent
from p2pledger.network.ledger_api import GetNonceUse as GetNonceUse
from p2pledger.network.ledger_api import GetOrganisations as GetOrganisations
from p2pledger.network.ledger_api import GetState as GetState
from p2pledger.network.ledger_api import Hello as Hello
from p2pledger.network.ledger_api import InNameOf as InNameOf
from p2pledger.network.ledger_api import NonceUseReply as NonceUseReply
from p2pledger.network.ledger_api import OrganisationsReply as OrganisationsReply
from p2pledger.network.ledger_api import Outcomes as Outcomes
from p2pledger.network.ledger_api import ReceiptReply as ReceiptReply
from p2pledger.network.ledger_api import Refusal as Refusal
from p2pledger.network.ledger_api import StateReply as StateReply
from p2pledger.network.ledger_api import Submit as Submit
from p2pledger.network.ledger_api import SubmitMany as SubmitMany
from p2pledger.network.ledger_api import Welcome as Welcome
from p2pledger.network.settings_api import Compact, CompactReply, Reload, ReloadReply
from p2pledger.network.status_api import (
    AddressesReply,
    ConditionReply,
    GetAddresses,
    GetCondition,
    GetMember,
    GetStatus,
    MemberReply,
    StatusReply,
)
from p2pledger.network.trace_api import TraceCommits, TraceReply
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, Shape
from p2pledger.primitives.ids import U64, AccountKey, Bytes16, Bytes32, Height
from p2pledger.state.tree import StateProof

LineNumber = Annotated[int, Meta(ge=1, le=2**63 - 1)]
"""The number of an entry in an access log, starting at 1."""


# Requests


class GetLog(Record, frozen=True, tag=15):
    """Get a patient's access log from a given entry on, proven complete up to the last checkpoint. Reply: LogReply.

    Patients may read only their own log, and organisations any log. Everybody else gets Failure(E_ROLE).
    """

    id: U64
    pid: Bytes16
    first: LineNumber = 1
    """The first access log entry to return. A long log comes in pages: after entries 1 to n, ask for n + 1."""
    first_release: LineNumber = 1
    """The first report of released key shares to return."""


class GetConsents(Record, frozen=True, tag=17):
    """Get a patient's consents, if `queries.may_see_consents` allows. Reply: ConsentsReply."""

    id: U64
    pid: Bytes16


class GetReviews(Record, frozen=True, tag=18):
    """List the unreviewed emergency accesses, earliest deadline first. Members only. Reply: ReviewsReply."""

    id: U64


class GetLine(Record, frozen=True, tag=21):
    """Get one entry of a patient's access log with its proven receipt. Permissions are as for GetLog. Reply: LineReply.

    Fails with E_NOT_FOUND if there is no such entry or its receipt's events were pruned, and with E_BUSY if no
    committed header covers its height yet.
    """

    id: U64
    pid: Bytes16
    sequence: LineNumber


class GetShares(Record, frozen=True, tag=24):
    """Get this validator's decryption shares for the records of a granted access, or for a wallet recovery.

    Reply: SharesReply, or Failure with the code from `health.key_release.recovery_release.may_share`. Other failures
    are E_ROLE for anybody but the reader or the recovering patient, E_NO_SHARE if this node has no share of that key,
    E_KEY_EPOCH if the openings span several key epochs, and E_BUSY if too many shares are being computed.
    """

    id: U64
    request: ShareRequest


class Judge(Record, frozen=True, tag=25):
    """Ask how this node would answer GetShares now, without releasing anything. Reply: JudgeReply.

    Only members and the access's reader may ask. A vault service asks its own node before it serves encrypted records.
    """

    id: U64
    request: ReleaseRequest
    reader: AccountKey | None = None
    """If given, the verdict is E_ROLE unless this key requested the access."""


class Deposit(Record, frozen=True, tag=19):
    """Ask this validator to check its shares of a record batch's one-time secrets. Sent by the custodian or author.

    Reply: DepositReply. The validator acknowledges the valid shares on the chain. A Failure has the code from
    `health.key_release.deposit_check.to_check`, E_NO_SHARE if this node has no key in the deposit table, or E_BUSY.
    """

    id: U64
    openings: Annotated[tuple[RecordOpening, ...], Meta(min_length=1, max_length=limits.RELEASE_RECORDS_MAX)]


class GetAlerts(Record, frozen=True, tag=29):
    """Get the integrity alerts about a patient's records. Permissions are as for GetLog. Reply: AlertsReply."""

    id: U64
    pid: Bytes16


class GetGuardians(Record, frozen=True, tag=27):
    """Get a patient's guardians and the state of a wallet recovery.

    Reply: GuardiansReply, or Failure(E_NOT_FOUND) if none. Allowed for those who may read the patient's access log, for
    the new key of a pending recovery, and for a guardian whose key and `salt` match one of the patient's guardian
    commitments. Others get Failure(E_ROLE).
    """

    id: U64
    pid: Bytes16
    salt: Bytes32 | None = None
    recovery: Bytes16 | None = None
    """Which of the patient's recoveries to return. None means the pending one."""


class GetErasures(Record, frozen=True, tag=28):
    """List erasure requests, earliest deadline first. Reply: ErasuresReply.

    With a patient id, list that patient's requests; permissions are as for GetLog. Without a patient id, list all
    unfinished requests; only members may do that.
    """

    id: U64
    pid: Bytes16 | None


Query: TypeAlias = (
    AwaitReceipt
    | GetStatus
    | GetCondition
    | GetMember
    | GetAddresses
    | GetBlock
    | GetState
    | GetCurrent
    | AffairsQuery
    | GetRows
    | TryCall
    | GetLog
    | GetAccount
    | GetNonceUse
    | GetConsents
    | GetMergedConsents
    | GetConsentState
    | GetAppointments
    | GetLine
    | GetOrganisations
    | GetReviews
    | GetShares
    | Judge
    | Deposit
    | GetGuardians
    | GetErasures
    | GetAlerts
    | GetPassages
    | TraceCommits
    | JudgeQuery
    | LeaseQuery
    | FollowRows
    | LineQuery
    | MedicineQuery
    | CountShares
    | ProbeShare
    | Reload
    | Compact
)
"""A request that submits no transaction and has exactly one reply."""
Question: TypeAlias = Submit | Query
"""A request that has exactly one reply."""
Request: TypeAlias = Question | Subscribe | FollowContract | SubmitMany | InNameOf


# Replies


class LogReply(Record, frozen=True, tag=36):
    """Entries of a patient's access log up to a checkpoint, oldest first, with a proof of the log's head there.

    If the head counts more entries than the reply reaches, the reply is one page of a longer log.
    """

    id: U64
    pid: Bytes16
    height: Height
    lines: tuple[bytes, ...]
    """The access log entries from the requested one on, up to about 4 MiB."""
    head: bytes | None
    """The state value of the log's head, or None, with a proof of absence, if the log is empty."""
    proof: StateProof
    anchor: Anchor
    newer: tuple[bytes, ...]
    """Access log entries after the checkpoint, which are hash-chained but not yet proven complete. Only on the last
    page.
    """
    releases: tuple[bytes, ...] = ()
    """Reports of released key shares from the requested one on, chained to the same head. Only on the last page."""


class ConsentsReply(Record, frozen=True, tag=38):
    """A patient's consents."""

    id: U64
    consents: tuple[bytes, ...]
    """Canonical bytes of the consents' state values."""


class ReviewsReply(Record, frozen=True, tag=39):
    """The emergency accesses that await review."""

    id: U64
    uses: tuple[bytes, ...]
    """The canonical state values of the first thousand unreviewed emergency accesses."""


class LineReply(Record, frozen=True, tag=51):
    """One entry of an access log. The receipt's event has the patient id, the entry's number and its hash."""

    id: U64
    line: bytes
    evidence: ReceiptEvidence


class SharesReply(Record, frozen=True, tag=54):
    """One validator's decryption shares, each encrypted to the reader's ephemeral key."""

    id: U64
    validator: Bytes32
    index: U64
    """The index of this validator's key share, starting at 1."""
    key_epoch: U64
    share_epoch: U64
    """Only shares of one share epoch can be combined. For one-time secrets (key epoch 0), the deposit
    table's number.
    """
    shares: tuple[bytes, ...]
    """One decryption share for each record in the request, in the same order."""


class JudgeReply(Record, frozen=True, tag=55):
    """Whether an access would be allowed now. Asking releases no key and records nothing."""

    id: U64
    code: int
    """A `Code`. OK means that shares would be released at this height."""


class DepositReply(Record, frozen=True, tag=60):
    """One validator's result of checking its shares of a record batch's one-time secrets."""

    id: U64
    validator: Bytes32
    table: U64
    bad: Annotated[tuple[U64, ...], Meta(max_length=limits.RELEASE_RECORDS_MAX)]
    """The indices of the records for which the validator's share is invalid. It will not acknowledge these shares."""


class GuardiansReply(Record, frozen=True, tag=57):
    """A patient's guardians and, if there is one, the requested recovery."""

    id: U64
    guardianship: bytes
    """The canonical bytes of the guardianship's state value."""
    recovery: bytes | None
    """The state value of the requested recovery."""


class ErasuresReply(Record, frozen=True, tag=58):
    """A list of erasure requests."""

    id: U64
    erasures: tuple[bytes, ...]
    """The canonical state values of the erasure requests, up to about 4 MiB."""


class AlertsReply(Record, frozen=True, tag=59):
    """The integrity alerts about a patient's records."""

    id: U64
    alerts: tuple[bytes, ...]
    """The canonical state values of the first thousand alerts."""


Reply: TypeAlias = (
    Failure
    | Accepted
    | ReceiptReply
    | StatusReply
    | ConditionReply
    | MemberReply
    | AddressesReply
    | ReloadReply
    | CompactReply
    | BlockReply
    | StateReply
    | CurrentReply
    | ValuesReply
    | RowsReply
    | TrialReply
    | LogReply
    | AccountReply
    | NonceUseReply
    | ConsentsReply
    | MergedConsentsReply
    | ConsentStateReply
    | AppointmentsReply
    | LineReply
    | FeedReply
    | OrganisationsReply
    | ReviewsReply
    | GuardiansReply
    | SharesReply
    | ShareCountsReply
    | JudgeReply
    | LeasesChanged
    | LeasesReply
    | RowChanges
    | LineAnswer
    | DepositReply
    | ErasuresReply
    | AlertsReply
    | PassagesReply
    | TraceReply
    | ForeseeReply
    | PoliciesReply
    | HoldersReply
    | PackContentsReply
    | Outcomes
)

NODE = replace(
    ledger_api.LEDGER,
    requests=Shape(Request),
    questions=Shape(Question | SubmitMany),
    failure=ledger_api.failure,
    subscription=Subscribe,
    next_place=lambda reply: reply.next if isinstance(reply, FeedReply) else None,
)
"""The client port of a node that runs the health application."""

__getattr__ = names_of(__name__)
