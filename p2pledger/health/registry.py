"""The complete list of health operations and events across all protocol versions, and how to decode them.

Each topic's module defines its own operations, events and contracts, and `rules/` says which of them a protocol version
has. Each kind is identified by a number (`tag`) that never changes.

No field can hold free text. There are only fixed-size byte strings, numbers, codes from closed lists, and the public
names and host names of organisations. Anything that describes a person stays off the chain, and is referred to by a
hash or a random handle. The one exception is the source and description of a program that a member proposes to deploy.
"""

from collections.abc import Iterable
from functools import reduce
from operator import or_
from typing import TypeAlias, get_args

from p2pledger.execution import addresses, governance
from p2pledger.execution.evidence import EquivocationRecorded, ValidatorEvidence
from p2pledger.execution.steps import Metered
from p2pledger.health import pruning, trials, vitals
from p2pledger.health.access import break_glass, emergency, emergency_sequences, leases
from p2pledger.health.access import contracts as access_contracts
from p2pledger.health.consent import blocks, proxies, proxy_limits, proxy_rules, restrictions
from p2pledger.health.consent import contracts as consent_contracts
from p2pledger.health.deployed import calls, changes, readers
from p2pledger.health.deployed import proposals as contract_proposals
from p2pledger.health.enrolment import claims, desk_recovery, merges, paper
from p2pledger.health.enrolment import contracts as enrolment_contracts
from p2pledger.health.enrolment import policy as paper_policy
from p2pledger.health.identity import (
    credentials,
    directory,
    guardian_state,
    guardians,
    membership,
    organisation_proposals,
    recovery,
    stolen_keys,
)
from p2pledger.health.key_release import deposits, release_receipts
from p2pledger.health.medicines import contracts as medicines_contracts
from p2pledger.health.medicines import holders, trade_keys
from p2pledger.health.policies import conditions
from p2pledger.health.records import batches, erasure, integrity, versions
from p2pledger.health.threshold_key import contracts as threshold_key_contracts
from p2pledger.health.threshold_key import share_reports
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, Shape, decode
from p2pledger.primitives.errors import Code, InvalidInput, Rejected

Operation: TypeAlias = (
    directory.OrganisationRegister
    | directory.IdentityRegister
    | directory.KeyRotate
    | directory.IdentitySuspend
    | directory.IdentityResume
    | credentials.CredentialIssue
    | credentials.CredentialRevoke
    | stolen_keys.KeyRevoke
    | stolen_keys.IdentityRekey
    | membership.OrganisationSuspend
    | membership.OrganisationResume
    | membership.OrganisationKeyRotate
    | membership.OrganisationRekey
    | organisation_proposals.OrganisationPropose
    | batches.RecordBatch
    | consent_contracts.ConsentGrant
    | consent_contracts.ConsentRevoke
    | consent_contracts.AccessRequest
    | proxies.ProxyGrant
    | proxies.ProxyRevoke
    | proxy_limits.ProxyLimit
    | proxy_rules.ProxyRuleVote
    | proxies.DeceasedMark
    | break_glass.BtgReview
    | integrity.IntegrityAlert
    | emergency.EmergencyAnchor
    | emergency_sequences.EmergencySequenceAnchor
    | threshold_key_contracts.LtsInit
    | threshold_key_contracts.LtsDeal
    | threshold_key_contracts.LtsComplaint
    | threshold_key_contracts.LtsJustify
    | threshold_key_contracts.LtsActivate
    | share_reports.ShareReport
    | deposits.DepositKey
    | deposits.DepositAck
    | release_receipts.ReleaseReceipt
    | guardian_state.GuardianSet
    | guardian_state.RecoveryStart
    | guardian_state.RecoveryVeto
    | guardian_state.RecoveryFinalize
    | guardian_state.Freeze
    | guardian_state.Unfreeze
    | pruning.Prune
    | enrolment_contracts.PatientEnrol
    | enrolment_contracts.PatientConvert
    | paper.PaperConsent
    | paper.PaperWithdraw
    | claims.ClaimOffer
    | claims.PatientClaim
    | desk_recovery.DeskRecoverySet
    | desk_recovery.RecoveryOffer
    | desk_recovery.PatientReclaim
    | blocks.ReaderBlock
    | restrictions.Restrict
    | restrictions.PermissionGrant
    | restrictions.DefaultRestore
    | conditions.ConsentGrantIf
    | merges.PatientMerge
    | merges.PatientSeparate
    | paper_policy.PaperConsentVote
    | leases.LeaseClose
    | erasure.EraseRequest
    | erasure.EraseDecision
    | erasure.EraseCertificate
    | erasure.HolderRegister
    | versions.RecordSupersede
    | trade_keys.TradeKeyOpen
    | trade_keys.TradeKeyStop
    | holders.TradeKeyTakeOver
    | medicines_contracts.ProductRegister
    | medicines_contracts.UnitsCommission
    | medicines_contracts.UnitsMove
    | medicines_contracts.PackPut
    | medicines_contracts.PackShip
    | medicines_contracts.PackShipVoid
    | medicines_contracts.PackReceive
    | medicines_contracts.UnitsDispense
    | medicines_contracts.UnitsEnd
    | medicines_contracts.UnitsHold
    | medicines_contracts.UnitSuspect
    | medicines_contracts.LotRecall
    | vitals.VitalsAnchor
    | trials.StudyRegister
    | trials.StudyAmend
    | trials.StudyAdvance
    | trials.DataCut
    | trials.AnalysisRun
    | contract_proposals.ContractPropose
    | contract_proposals.ContractAgree
    | calls.ContractCall
    | readers.ContractReadersSet
)
AnyOperation: TypeAlias = Operation | ValidatorEvidence | governance.Operation | addresses.AddressesPublish
"""Every operation that a transaction can contain: the health application's and the ledger's own."""

Event: TypeAlias = (
    directory.OrganisationRegistered
    | directory.IdentityRegistered
    | directory.KeyRotated
    | directory.IdentitySuspended
    | directory.IdentityResumed
    | credentials.CredentialIssued
    | credentials.CredentialRevoked
    | stolen_keys.KeyRevoked
    | stolen_keys.IdentityRekeyed
    | membership.OrganisationSuspended
    | membership.OrganisationResumed
    | membership.OrganisationKeyChanged
    | organisation_proposals.OrganisationProposalAdopted
    | batches.BatchRecorded
    | consent_contracts.ConsentGranted
    | consent_contracts.ConsentRevoked
    | restrictions.DefaultRestored
    | access_contracts.AccessDecided
    | proxies.ProxyGranted
    | proxies.ProxyRevoked
    | proxy_limits.ProxyLimited
    | proxy_rules.ProxyRuleVoted
    | proxies.DeceasedMarked
    | break_glass.BreakGlassReviewed
    | break_glass.BreakGlassUsed
    | emergency.EmergencyAnchored
    | break_glass.BreakGlassRateExceeded
    | integrity.IntegrityAlerted
    | threshold_key_contracts.CeremonyMoved
    | threshold_key_contracts.JointKeyActivated
    | release_receipts.SharesReleased
    | deposits.DepositTableMade
    | deposits.DepositAcknowledged
    | guardians.GuardiansChanged
    | recovery.RecoveryStarted
    | recovery.RecoveryVetoed
    | recovery.RecoveryFinalized
    | guardians.PatientFrozen
    | guardians.PatientUnfrozen
    | pruning.PruningApproved
    | enrolment_contracts.PatientsEnrolled
    | paper.PaperRecorded
    | claims.ClaimOffered
    | claims.PatientClaimed
    | desk_recovery.DeskRecoveryChanged
    | desk_recovery.RecoveryOffered
    | merges.PatientsMerged
    | merges.PatientsSeparated
    | paper_policy.PaperConsentVoted
    | erasure.ErasureRequested
    | erasure.ErasureDecided
    | erasure.ErasureCertified
    | erasure.HolderRegistered
    | versions.RecordsSuperseded
    | trade_keys.TradeKeyOpened
    | trade_keys.TradeKeyStopped
    | holders.TradeKeyTakenOver
    | medicines_contracts.ProductRegistered
    | medicines_contracts.UnitsCommissioned
    | medicines_contracts.UnitsChanged
    | medicines_contracts.PackMoved
    | medicines_contracts.UnitSuspected
    | medicines_contracts.LotRecalled
    | vitals.VitalsAnchored
    | trials.StudyChanged
    | changes.ContractChanged
    | calls.ContractEmitted
    | readers.ContractReadersChanged
)
AnyEvent: TypeAlias = Event | EquivocationRecorded | governance.Event | addresses.AddressesPublished
"""Every event that a receipt can contain: the health application's and the ledger's own."""


class OperationDecoder:
    """A decoder for transactions that may contain only the given kinds of operation."""

    def __init__(self, kinds: Iterable[type[Record]]) -> None:
        known = tuple(kinds)
        self._operations: Shape[tuple[AnyOperation, ...]] = Shape(tuple[reduce(or_, known), ...])  # type: ignore[misc]
        self._tags = frozenset(kind.__struct_config__.tag for kind in known)

    def decode(self, data: bytes) -> tuple[AnyOperation, ...]:
        """Decode the canonical encoding of a transaction's operations.

        Raises Rejected with E_UNKNOWN_KIND (if the first operation is unknown), E_FORMAT, E_TOO_LARGE or E_ALONE.
        """
        try:
            operations = decode(self._operations, data, limits.TRANSACTION_BYTES_MAX)
        except InvalidInput as error:
            raise self._reason(data, error) from error
        _check_together(operations)
        return operations

    def _reason(self, data: bytes, error: InvalidInput) -> Rejected:
        kind = _first_tag(data)
        if kind is not None and kind not in self._tags:
            return Rejected(Code.E_UNKNOWN_KIND, f"no operation has the number {kind}")
        return Rejected(Code.E_FORMAT, str(error))


_METERED = {kind for kind in get_args(AnyOperation) if issubclass(kind, Metered)}
_ALONE = frozenset({consent_contracts.AccessRequest, leases.LeaseClose, *_METERED})


def _check_together(operations: tuple[AnyOperation, ...]) -> None:
    if not operations:
        raise Rejected(Code.E_FORMAT, "the transaction has no operations")
    if len(operations) > limits.OPERATIONS_MAX:
        raise Rejected(
            Code.E_TOO_LARGE, f"the transaction has {len(operations)} operations, the limit is {limits.OPERATIONS_MAX}"
        )
    if len(operations) > 1 and not _ALONE.isdisjoint(map(type, operations)):
        raise Rejected(
            Code.E_ALONE,
            f"the transaction has {len(operations)} operations, but a contract's call or proposal, a lease's close or "
            "an access request must be the only one",
        )


_ALL = OperationDecoder(get_args(AnyOperation))


def decode_operations(data: bytes) -> tuple[AnyOperation, ...]:
    """Decode a transaction's operations, whichever protocol version they belong to.

    This is for programs that read transactions without executing them. Raises like `OperationDecoder.decode`.
    """
    return _ALL.decode(data)


def _first_tag(data: bytes) -> int | None:
    """Return the first operation's tag by skipping the two array headers before it, or None if there is none."""
    rest = _after_array_head(data)
    rest = None if rest is None else _after_array_head(rest)
    return rest[0] if rest and rest[0] < 0x80 else None


def _after_array_head(data: bytes) -> bytes | None:
    if not data:
        return None
    if 0x90 <= data[0] <= 0x9F:
        return data[1:]
    return data[3:] if data[0] == 0xDC else None


def decode_event(data: bytes) -> AnyEvent:
    """Decode the canonical encoding of an event. Raises InvalidInput."""
    event: AnyEvent = decode(AnyEvent, data, limits.STATE_VALUE_BYTES_MAX)  # type: ignore[arg-type]
    return event
