"""The exception types, chosen by who is at fault, and the codes with which the ledger refuses a request.

Receipts on the chain contain the code numbers, so a code is never reused or renamed.
"""

from enum import IntEnum


class P2PLedgerError(Exception):
    """The base class of every error that this package raises on purpose."""

    call_id: str | None = None
    """The id of the contract call that the error is about, if the library has signed one."""

    def __reduce__(self) -> tuple[object, ...]:
        """Let errors pass between processes. By default, `pickle` would call `__init__` with the wrong arguments."""
        return Exception.__new__, (type(self), *self.args), vars(self)


class InvalidInput(P2PLedgerError):
    """The caller's input breaks a rule. The message names the value and the rule."""


class ConfigError(P2PLedgerError):
    """The node cannot start, because its home directory, a key file or its configuration is missing or invalid."""


class UnknownRules(ConfigError):
    """The chain has moved to a protocol version that this release does not support."""

    def __init__(self, number: int, known: int, first: int | None = None) -> None:
        since = "" if first is None else f" from height {first}"
        super().__init__(
            f"the members have adopted protocol version {number}{since}, but this release supports only versions "
            f"up to {known}. "
            "Install a newer release"
        )


class Unavailable(P2PLedgerError):
    """A temporary failure: the node is full, catching up or without a quorum. The request may succeed later."""


class Unreachable(Unavailable):
    """No node answers at the address, so the ledger's state is unknown. The command line has an exit status
    for this.
    """


class ProofError(P2PLedgerError):
    """A cryptographic proof, such as a Merkle path or a chain of headers, failed verification."""


class StoreError(P2PLedgerError):
    """A store could not write durably, or contains invalid data. The node stops."""


class UnusableStore(StoreError):
    """A store is damaged. Restarting does not help; an operator has to repair or replace it."""


class Divergence(P2PLedgerError):
    """This node's own execution disagrees with the committed chain (P22)."""


class StateTaken(P2PLedgerError):
    """State sync has finished. The node must reopen its stores, which installs the downloaded state."""


class CompactionDue(P2PLedgerError):
    """An operator has requested compaction. The node stops, compacts its stores and starts again."""


class Superseded(P2PLedgerError):
    """Another copy of this node has become the active one at the remote signer (P25).

    This copy restarts as the standby node.
    """


class PeerFault(P2PLedgerError):
    """A peer broke the protocol, so its connection is closed."""

    def __init__(self, peer: bytes, reason: str) -> None:
        super().__init__(f"peer {peer[:4].hex()}: {reason}")
        self.peer = peer
        self.reason = reason


class Code(IntEnum):
    """The reason why a transaction failed, an access was denied or a submission was rejected.

    Each code has a number and an `advice` text that says what it means and what to do. `p2pledger explain` prints the
    advice.
    """

    _value_: int
    advice: str

    def __new__(cls, number: int, advice: str = "") -> "Code":
        code = int.__new__(cls, number)
        code._value_ = number
        code.advice = advice
        return code

    OK = 0, "The request succeeded."
    # Envelope and admission
    E_FORMAT = 1, "The request is malformed, or one of its values breaks a rule. Correct it and send it again."
    E_TOO_LARGE = 2, "The request exceeds a size limit. Split it into smaller requests."
    E_SIG = 3, "A signature is invalid. Sign again with the current key."
    E_CHAIN = 4, "The request was made for a different chain. Check that you are using this consortium's genesis."
    E_NONCE = (
        5,
        "The transaction's nonce is already used or out of range. Create the transaction again to get a new nonce.",
    )
    E_TX_EXPIRED = (
        6,
        "The transaction has expired, or expires more than a day from now. Check this machine's clock, then "
        "create the transaction again.",
    )
    E_UNKNOWN_SENDER = 7, "This key has no account on the chain. Ask its organisation to run `identity register`."
    E_UNKNOWN_KIND = 8, "The node does not support this operation. Use the same p2pledger release as the members."
    E_COSIGNERS = 9, "A required cosignature is missing or wrong. Have each cosigner sign the draft with `tx sign`."
    E_BUSY = 10, "The node is overloaded, or has no result yet. Try again in a few seconds."
    E_ALONE = 11, "An access request must be the only operation in its transaction. Send it separately."
    E_INTERNAL = 12, "This is a bug, or an error code from a newer release. Report it, and include the transaction id."
    # Directory
    E_DUP = (
        20,
        "This is already on the chain. If you sent it earlier, there is nothing more to do. To change a role, "
        "withdraw it first.",
    )
    E_ROLE = (
        21,
        "This key does not have permission for the operation. Use the key of a person or organisation that does.",
    )
    E_NOT_FOUND = 22, "The item was not found. Check the id, the organisation and the chain."
    E_STATE = (
        23,
        "The item is at the wrong stage for this: it is already decided, has ended or has not started. "
        "Check its status.",
    )
    E_NOT_OWNER = 24, "Only the owner's current key can do this. Use the owner's current wallet."
    E_UNKNOWN_ACTOR = 25, "The reader is not registered with that organisation. Ask it to run `identity register`."
    E_CREDENTIAL = (
        26,
        "The reader has no valid credential. Ask the reader's organisation to issue one with `identity credential`.",
    )
    E_SUSPENDED = (
        27,
        "The person or organisation is suspended. For a person, contact their organisation; for an organisation, "
        "contact the other members.",
    )
    # Consent and access, in the order in which a denial names its reason (docs/consents.md)
    E_NO_CONSENT = 40, "No consent covers this request. Ask the patient to grant one."
    E_REVOKED = 41, "The consent has been revoked. Ask the patient for a new one."
    E_EXPIRED = 42, "The consent, credential or request has expired. Ask for a new one."
    E_NOT_YET = 43, "This has not taken effect yet. Try again after its start time."
    E_ACTOR = 44, "The consent does not cover this reader. Ask the patient for one that does."
    E_PURPOSE = 45, "Access is not allowed for this purpose. Ask the patient for a consent that includes the purpose."
    E_SCOPE = (
        46,
        "You asked for more than the consent or access request covers. Ask for fewer records, or for a "
        "broader consent.",
    )
    E_LABEL = (
        47,
        "The request includes sensitive records that the consent does not cover. Leave them out, or ask the "
        "patient to consent to them.",
    )
    E_CONSENT_INCOMPLETE = 48, "A required document, reason or element is missing. Add it and try again."
    E_USES = 49, "The consent has been used the maximum number of times. Ask the patient for a new one."
    E_BTG_FORBIDDEN = (
        50,
        "This reader is not allowed emergency access. Ask a colleague who is allowed to break the glass.",
    )
    E_POP = 51, "The request does not prove possession of the reader's key. Create it again with the reader's wallet."
    E_QUOTA = (
        52,
        "A limit has been reached. If many of your requests were refused, wait an hour. Otherwise, end the items "
        "that you no longer need.",
    )
    E_CAPACITY = 53, "This proxy is not authorised to do that for the patient. Check the proxy's powers and end date."
    E_UNENFORCEABLE = (
        54,
        "The consent has a part that the chain cannot enforce. Change the element named in the error. To exclude a "
        "named reader, use a restriction, as 'consent import' and 'consent restrict' of this release do.",
    )
    E_DECEASED = (
        55,
        "The patient is recorded as deceased. If that is a mistake, two organisations can reverse it together.",
    )
    E_OBJECTION = (
        56,
        "A restriction of the patient's covers this reader, or could cover a requested record. If it covers only "
        "part of the chart, ask for fewer records and declare more about them. Otherwise ask the patient to lift the "
        "restriction or to set it aside.",
    )
    E_POLICY = (
        57,
        "A policy of the consortium, or a condition of the patient's consent, does not allow this. The patient's "
        "access log names the policy and its reason.",
    )
    E_OFFLINE_UNANCHORED = (
        58,
        "An offline emergency access has not been recorded on the chain yet. Run `access emergency anchor`.",
    )
    # Records
    E_FHIR_INVALID = 60, "The FHIR file is invalid. Correct the entry named in the error."
    E_COMMIT_MISMATCH = (
        61,
        "The data does not match its commitment on the chain, so it has been altered. Do not use it, and ask the "
        "custodian to run `vault repair`.",
    )
    E_ERASED = 62, "The record has been erased, or is about to be. Nobody can read it."
    E_FROZEN = (
        63,
        "Guardians have frozen your key or the patient's as stolen, so nothing can be permitted and no block or "
        "restriction lifted. Wait until the freeze ends, ask the guardians to end it, or recover to a new wallet.",
    )
    E_SUPERSEDED = 64, "The record has a newer version. Ask the custodian for a new index."
    E_UNAVAILABLE = 67, "Too few validators or replicas answered. Check the ones named in the error, then try again."
    # Threshold keys and key shares
    E_DEAL = 85, "Too few validators hold valid shares of this record's key. Ask the custodian to run `record deposit`."
    E_STALE = 86, "This node has not caught up with the chain. Try again in a few seconds."
    E_KEY_EPOCH = (
        87,
        "There is no threshold key yet, or the request needs a different one. Check `chain threshold-key status`.",
    )
    E_CAPSULE = 88, "The encrypted key (capsule) does not belong to this record. Ask the custodian for a new index."
    E_NO_SHARE = (
        89,
        "This validator has no share of the threshold key. It gets one by itself once all validators are running; "
        "`chain threshold-key status` shows who has one.",
    )
    # Guardians and recovery
    E_THRESHOLD = 96, "Too few guardians have approved. Collect more approvals."
    E_TIMELOCK = (
        97,
        "The waiting period is not over, or the requested period is outside the allowed range. Check `wallet "
        "recovery status`.",
    )
    E_GUARDIANS = (
        98,
        "The patient has no guardians, or the guardian settings are invalid. Check `wallet guardian status`.",
    )
    E_APPROVAL = (
        99,
        "An approval is not from one of the guardians, or is for a different request. Ask the guardian to "
        "approve again.",
    )
    E_VETO = 100, "A recovery with `--beyond-veto` is possible only after two vetoes, and cannot itself be vetoed."
    # Erasure
    E_HOLDER = 101, "This organisation holds no copy of the records, so it has no erasure to certify."
    E_BASIS = 102, "Give a legal basis with `--basis` if any records are kept, and omit it if all are erased."
    # Medicines
    E_UNKNOWN_UNIT = 110, "No manufacturer has registered this unit. Quarantine it, because it may be counterfeit."
    E_UNIT_GONE = (
        111,
        "This unit has already been dispensed, destroyed or voided. Quarantine it, and report it with "
        "`medicine suspect`.",
    )
    E_RECALLED = 112, "This lot has been recalled. Return the unit, or have it destroyed."
    E_HELD_BACK = (
        113,
        "This unit has been reported as suspect. Its holder, its manufacturer or a regulator can clear it.",
    )
    E_OUT_OF_DATE = 114, "The medicine has expired. Have it destroyed."
    E_QUANTITY = (
        115,
        "The number of units in this pack differs from the number on the chain. Ask the sender to correct it and "
        "send it again.",
    )
    # Trials
    E_WINDOW = 120, "The study is not accepting data now. Move it to its enrolling phase with `trial advance`."
    # The ledger's own operations
    E_EVIDENCE = 70, "The evidence does not prove that the validator signed conflicting messages. No action is needed."
    # Pruning
    E_HORIZON = 80, "The pruning horizon is too close to the newest block. Choose a lower `--horizon`."
    # Deployed contracts. A receipt adds the number of the contract's reason, so every higher number is taken.
    E_CONTRACT = 1000, "The contract refused the call, and nothing was changed. `contract show` prints its rules."


class Refused(P2PLedgerError):
    """A contract refuses an operation. This is an ordinary outcome, and the receipt records its code."""

    def __init__(self, code: Code) -> None:
        super().__init__(code.name)
        self.code = code


class Declined(Refused):
    """A deployed contract refuses a call. `reason` is an index into its program's reasons."""

    def __init__(self, reason: int, text: str = "") -> None:
        super().__init__(Code.E_CONTRACT)
        self.args = (text or f"reason {reason} of the contract",)
        self.reason = reason


def refusal_of(number: int) -> Refused:
    """Return the error for the code in a failed transaction's receipt."""
    if number >= Code.E_CONTRACT:
        return Declined(number - Code.E_CONTRACT)
    return Refused(Code(number) if number in Code.__members__.values() else Code.E_INTERNAL)


class Rejected(InvalidInput):
    """A transaction is rejected before it is ordered. The code is for programs, and the detail is for people."""

    def __init__(self, code: Code, detail: str) -> None:
        super().__init__(f"{code.name}: {detail}")
        self.code = code
        self.detail = detail
