"""The messages for proxies in the portal, and for the organisation that witnesses a proxy's registration.

Vaults up to release 0.3.0 refuse them.
"""

from typing import Annotated, TypeAlias

from msgspec import Meta

from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.consent.proxies import ProxyGrant, ProxyRevoke
from p2pledger.health.records.commitments import RecordRef
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import Bytes16, Bytes32, Millis, Signature
from p2pledger.records.wire.summary_wire import Coverage, RecordOrigin, Windows


class DraftProxyRead(Record, frozen=True, tag=267):
    """Draft the access requests for a page of a chart, as a proxy who may read it. Reply: ProxyReadReply."""

    pid: Bytes16
    windows: Windows
    """As in `ListSummaryPage`."""


class DraftedAccess(Record, frozen=True):
    """An access request that lacks the reader's ephemeral key and proof of possession, and the records behind it."""

    request: AccessRequest
    salt: Bytes32
    scope: tuple[RecordRef, ...]


class ProxyReadReply(Record, frozen=True, tag=267):
    """The access requests that the chain would allow the proxy, and what each window of the page holds."""

    accesses: tuple[DraftedAccess, ...]
    windows: tuple[tuple[tuple[RecordRef, ...], bool, Coverage], ...]
    """The fields of `WindowContent`."""
    origins: tuple[RecordOrigin, ...]


class ListNotesAsProxy(Record, frozen=True, tag=268):
    """List whom a patient's consents name, as a proxy who may consent. Reply: ReaderNotesReply.

    A limited proxy gets only the notes of consents that limited proxies have signed.
    """

    pid: Bytes16


class ListDuplicatesAsProxy(Record, frozen=True, tag=490):
    """List the identities that are merged with a patient, as a proxy who may read. Reply: DuplicatesReply.

    Release 0.4.0 refuses it.
    """

    pid: Bytes16


class DuplicatesReply(Record, frozen=True, tag=490):
    """A patient's other identities. A proxy reads each only under an appointment for that identity."""

    pids: tuple[Bytes16, ...]


class ProxyChange(Record, frozen=True):
    """A proxy's registration or its end, which the custodian's desk has asked a second organisation to witness."""

    id: Bytes16
    """Random, and known only to the custodian and the witness."""
    operation: ProxyGrant | ProxyRevoke
    document: Bytes32
    """The SHA-256 of the scanned birth certificate or court order."""
    patient: str
    birth_date: str | None
    proxy: str
    clerk: str
    expires_ms: Millis


class ListProxyChanges(Record, frozen=True, tag=269):
    """List the changes that await this witness. For gateways and partners. Reply: ProxyChangesReply."""

    witness: Bytes16


class ProxyChangesReply(Record, frozen=True, tag=269):
    """A list of `ProxyChange`, encrypted to the witness's box key."""

    sealed: bytes


class CosignProxyChange(Record, frozen=True, tag=270):
    """Have the custodian cosign the witness's transaction for a change. Reply: ProxySignatureReply.

    Fails with E_NOT_FOUND if the change is no longer open, and with E_ROLE for any other transaction.
    """

    id: Bytes16
    draft: Annotated[str, Meta(max_length=64 * 1024)]


class ProxySignatureReply(Record, frozen=True, tag=270):
    """The custodian's signature of the witness's transaction."""

    signature: Signature


class DeclineProxyChange(Record, frozen=True, tag=271):
    """Tell the custodian that the witness will not sign a change. Reply: Done."""

    id: Bytes16


ProxyRequest: TypeAlias = DraftProxyRead | ListNotesAsProxy | ListDuplicatesAsProxy
WitnessRequest: TypeAlias = ListProxyChanges | CosignProxyChange | DeclineProxyChange
ProxyReply: TypeAlias = ProxyReadReply | DuplicatesReply | ProxyChangesReply | ProxySignatureReply
