"""The exception types, chosen by who is at fault, and the codes with which the ledger refuses a request.

Receipts on the chain contain the code numbers, so a code is never reused or renamed.
"""

from enum import IntEnum


class P2PLedgerError(Exception):
    """The base class of every error that this package raises on purpose."""


class InvalidInput(P2PLedgerError):
    """The caller's input breaks a rule. The message names the value and the rule."""


class ConfigError(P2PLedgerError):
    """A node's home directory, key file or configuration is not fit to start with."""


class UnknownRules(ConfigError):
    """The chain has moved to a protocol version that this release does not support."""

    def __init__(self, number: int, known: int, first: int | None = None) -> None:
        since = "" if first is None else f" from height {first}"
        super().__init__(
            f"the members have adopted rules {number}{since}; this program knows rules up to {known}. "
            "Install a newer one"
        )


class Unavailable(P2PLedgerError):
    """A temporary failure: the node is full, catching up or without a quorum. The request may succeed later."""


class Unreachable(Unavailable):
    """No node answers at the address, so the ledger's state is unknown. The command line has an exit status
    for this.
    """


class ProofError(P2PLedgerError):
    """A proof does not prove what it claims."""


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
    """Another copy of this node now signs with its key (P25). This copy restarts as the standby."""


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

    OK = 0, "Done."
    # Envelope and admission
    E_FORMAT = 1, "Malformed, or a value that breaks a rule. Correct the request."
    E_TOO_LARGE = 2, "Over a size limit. Split it into smaller parts."
    E_SIG = 3, "A signature does not verify. Sign again with the current key."
    E_CHAIN = 4, "Made for another chain. Check that the genesis is this consortium's."
    E_NONCE = 5, "The transaction's number is used already. Make the transaction again."
    E_TX_EXPIRED = 6, "Expired, or dated over a day ahead. Check this machine's clock and make it again."
    E_UNKNOWN_SENDER = 7, "This key has no account. Its organisation registers it: `identity register`."
    E_UNKNOWN_KIND = 8, "The node does not know this operation. Run the version that the members run."
    E_COSIGNERS = 9, "A second signature is missing or wrong. Have the draft signed: `tx sign`."
    E_BUSY = 10, "The node is busy, or has no answer yet. Try again in a few seconds."
    E_ALONE = 11, "An access request cannot share a transaction. Send it on its own."
    E_INTERNAL = 12, "A defect, or a code that is newer than this program. Report it with the transaction's id."
    # Directory
    E_DUP = 20, "The chain has this already. If you sent it before, you are done. To change a role, withdraw it first."
    E_ROLE = 21, "This key may not do that. Act as the person or organisation that may."
    E_NOT_FOUND = 22, "Not known here. Check the id, the organisation and the chain."
    E_STATE = 23, "Not possible at this stage: already decided, ended or not begun. Look at its status."
    E_NOT_OWNER = 24, "Only the owner's current key may do this. Use the current wallet."
    E_UNKNOWN_ACTOR = 25, "That organisation has not registered this reader: `identity register`."
    E_CREDENTIAL = 26, "No valid credential. The reader's organisation issues one: `identity credential`."
    E_SUSPENDED = 27, "The person or organisation is suspended. Ask its organisation, or the other members."
    # Consent and access, in the order in which a denial names its reason (docs/consents.md)
    E_NO_CONSENT = 40, "No consent covers this. Ask the patient for one."
    E_REVOKED = 41, "The consent was revoked. Ask the patient for a new one."
    E_EXPIRED = 42, "The consent, credential or request has expired. Ask for a new one."
    E_NOT_YET = 43, "Not in force yet. Wait until it starts."
    E_ACTOR = 44, "The consent is for somebody else. Ask the patient for one that includes you."
    E_PURPOSE = 45, "Not allowed for this purpose. Ask for a consent that names it."
    E_SCOPE = 46, "More than the consent or request covers. Ask for fewer records, or for a wider consent."
    E_LABEL = 47, "Includes sensitive records that are not covered. Ask without them, or for consent to them."
    E_CONSENT_INCOMPLETE = 48, "A document, reason or element is missing. Add it."
    E_USES = 49, "The consent is used up. Ask the patient for a new one."
    E_BTG_FORBIDDEN = 50, "No emergency access for this reader. Ask a colleague who may break the glass."
    E_POP = 51, "The proof of the reader's key does not fit. Make the request again with the reader's wallet."
    E_QUOTA = 52, "A limit is reached. After many refusals wait an hour; else end what is not needed."
    E_CAPACITY = 53, "This proxy may not do that for the patient. Check its powers and its end."
    E_UNENFORCEABLE = 54, "The chain cannot enforce an element of this FHIR Consent. Change the element that is named."
    E_DECEASED = 55, "The patient is marked as deceased. Two organisations can take back a mistake."
    E_OFFLINE_UNANCHORED = 58, "An offline opening is not on the chain yet. Run `access emergency anchor`."
    # Records
    E_FHIR_INVALID = 60, "The FHIR file breaks a rule. Correct the entry that is named."
    E_COMMIT_MISMATCH = 61, "These bytes were changed. Do not use them; the custodian runs `vault repair`."
    E_ERASED = 62, "The record is erased, or about to be. Nobody can open it."
    E_FROZEN = 63, "Guardians have frozen the patient's key. Wait for the end, or recover with a new wallet."
    E_SUPERSEDED = 64, "The record has a newer version. Ask the custodian for a new index."
    E_UNAVAILABLE = 67, "Too few validators or copies answered. Try again; the message names who is missing."
    # Threshold keys and key shares
    E_DEAL = 85, "Too few validators hold good shares of this key. The custodian runs `record deposit`."
    E_STALE = 86, "This node is behind. Try again in a few seconds."
    E_KEY_EPOCH = 87, "No joint key, or another one than the request needs. See `chain threshold-key status`."
    E_CAPSULE = 88, "The sealed key does not belong to this record. Ask the custodian for a new index."
    E_NO_SHARE = 89, "This validator has no share of the key. If too few have one, run `chain threshold-key refresh`."
    # Guardians and recovery
    E_THRESHOLD = 96, "Too few guardians have approved. Collect more approvals."
    E_TIMELOCK = 97, "A delay is not over, or outside of its limits. See `wallet recovery status`."
    E_GUARDIANS = 98, "The patient has no guardians, or these terms are impossible. See `wallet guardian status`."
    E_APPROVAL = 99, "An approval is not a guardian's, or is for something else. Have it made again."
    E_VETO = 100, "`--beyond-veto` needs two vetoes first, and cannot be vetoed itself."
    # Erasure
    E_HOLDER = 101, "This organisation holds no copy of the records, so it has nothing to certify."
    E_BASIS = 102, "Keeping records needs a legal basis, erasing all of them none. Correct `--basis`."
    # Medicines
    E_UNKNOWN_UNIT = 110, "No maker has put this unit on the chain. Keep it apart: it may be counterfeit."
    E_UNIT_GONE = 111, "Dispensed, destroyed or voided before. Keep it apart and report it: `medicine suspect`."
    E_RECALLED = 112, "The lot is recalled. Send it back, or have it destroyed."
    E_HELD_BACK = 113, "The unit is under suspicion. Its holder, its maker or an agency can clear it."
    E_OUT_OF_DATE = 114, "The medicine is past its date. Have it destroyed."
    E_QUANTITY = 115, "The chain has another number of units in this pack. Have the sender correct and send it again."
    # Trials
    E_WINDOW = 120, "The study takes no data now. Enter its enrolling phase first: `trial advance`."
    # The ledger's own operations
    E_EVIDENCE = 70, "This does not prove that a validator contradicted itself. Nothing to do."
    # Pruning
    E_HORIZON = 80, "Too near to the newest block. Choose a lower `--horizon`."


class Refused(P2PLedgerError):
    """A contract refuses an operation. This is an ordinary outcome, and the receipt records its code."""

    def __init__(self, code: Code) -> None:
        super().__init__(code.name)
        self.code = code


class Rejected(InvalidInput):
    """A transaction is rejected before it is ordered. The code is for programs, and the detail is for people."""

    def __init__(self, code: Code, detail: str) -> None:
        super().__init__(f"{code.name}: {detail}")
        self.code = code
        self.detail = detail
