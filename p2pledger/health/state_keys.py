"""The layout of the health application's state, with one function to build each kind of key.

Each kind has its own prefix byte, from 0x10 up; lower prefixes belong to the ledger. Sizes in brackets are in bytes,
‖ is concatenation and BE is big-endian.

| prefix | key                               | value                                             |
|--------|-----------------------------------|---------------------------------------------------|
| 0x10   | organisation (16)                 | Organisation                                      |
| 0x11   | SHA-256 of an organisation's name | its id                                            |
| 0x12   | account key (32)                  | KeyOwner: whose key it is or was                  |
| 0x13   | did (16)                          | Identity                                          |
| 0x14   | did (16) ‖ role, padded to 16     | Credential                                        |
| 0x15   | –                                 | HealthParameters                                  |
| 0x16   | did or organisation (16) ‖ number (4, BE) | KeyPeriod: one key of its history          |
| 0x17   | pid (16)                          | PatientStatus: enrolment, claim and merges        |
| 0x18   | pid (16) ‖ number (8, BE)         | HistoryEntry, from 1                              |
| 0x19   | a claim code's key (32)           | IssuedCode                                        |
| 0x1A   | –                                 | PaperPolicy: how far paper consents reach         |
| 0x1B   | –                                 | the numbers of the proposals under 0x1C           |
| 0x1C   | number (8, BE)                    | OrganisationProposal                              |
| 0x20   | batch (16)                        | RecordedBatch                                     |
| 0x22   | pid (16) ‖ batch (16) ‖ index (8, BE) ‖ account key (32) | Alert: a report of an altered record |
| 0x23   | batch (16) ‖ index (8, BE)        | Version: only if there are several                |
| 0x24   | record handle (16)                | the handle of its first version                   |
| 0x30   | pid (16) ‖ consent (16)           | Consent                                           |
| 0x31   | consent (16)                      | its pid                                           |
| 0x32   | pid (16)                          | ConsentTotals: number and size of its consents    |
| 0x33   | pid (16) ‖ did (16)               | Proxy                                             |
| 0x34   | did (16) ‖ pid (16)               | empty: index of the patients of a proxy           |
| 0x35   | pid (16)                          | Deceased                                          |
| 0x36   | pid (16)                          | empty: the patient has blocked a reader           |
| 0x37   | code key (32)                     | RecoveryCode: a pending code from the desk        |
| 0x38   | pid (16) ‖ consent (16)           | ConsentDetail: a restriction's terms, and the like |
| 0x39   | –                                 | empty: the chain enforces restrictions            |
| 0x3A   | pid (16) ‖ did (16)               | whether a proxy's powers cover sensitive records  |
| 0x3B   | –                                 | ProxyRules: the consortium's rules for proxies    |
| 0x3C   | pid (16) ‖ consent (16)           | the did of the proxy who signed the consent       |
| 0x3D   | pid (16) ‖ did (16)               | consents that the proxy may have signed earlier   |
| 0x3E   | pid (16)                          | consents that never open sensitive records        |
| 0x40   | access (16)                       | Access: the request with its decision             |
| 0x41   | access (16)                       | EmergencyAccess: an emergency access and its review   |
| 0x42   | due (8, BE) ‖ access (16)         | empty: index of open reviews                      |
| 0x43   | organisation (16)                 | AccessCounts: allowed accesses in a time window   |
| 0x44   | did (16)                          | AccessCounts                                      |
| 0x45   | account key (32)                  | Refusals in a window                              |
| 0x46   | organisation (16)                 | OfflineHead: its anchored emergency openings      |
| 0x47   | organisation (16) ‖ sequence (16) | OfflineHead of one machine's own openings         |
| 0x50   | pid (16)                          | LogHead: counts and hashes of the last lines      |
| 0x51   | pid (16) ‖ sequence (8, BE)       | LogLine; in the line store from version 3 on      |
| 0x52   | pid (16) ‖ sequence (8, BE)       | ReleaseLine; likewise                             |
| 0x53   | due (8, BE) ‖ access (16)         | the ids of accesses to delete then                |
| 0x54   | –                                 | the earliest of those times (8, BE)               |
| 0x55   | –                                 | MigrationCursor, while old lines are being moved  |
| 0x60   | number (8, BE)                    | ApprovedPruning                                   |
| 0x61   | –                                 | how many prunings were approved                   |
| 0x70   | key epoch (8) ‖ share epoch (8)   | Ceremony: the newest attempt at this sharing      |
| 0x71   | the same ‖ dealer (1)             | Deal                                              |
| 0x72   | the same ‖ dealer ‖ receiver      | the sub-share that the dealer revealed            |
| 0x73   | the same                          | ThresholdKey: the result of the ceremony              |
| 0x74   | key epoch (8)                     | ActiveKey: the newest sharing of a threshold key  |
| 0x75   | –                                 | the newest key epoch                              |
| 0x76   | access (16) ‖ validator (32)      | ReportedReleases: how many shares it released     |
| 0x77   | validator (32)                    | AnnouncedDepositKey                               |
| 0x78   | table number (8)                  | DepositTable: a snapshot of the deposit keys      |
| 0x79   | –                                 | the newest table's number                         |
| 0x7A   | batch (16) ‖ validator (32)       | AcknowledgedBatch: the records it acknowledged    |
| 0x7B   | custodian (16)                    | TableUse: how many of its records need each table |
| 0x7C   | key epoch (8)                     | ReportedShares: which nodes hold a share          |
| 0x80   | pid (16)                          | Guardianship: a patient's guardians               |
| 0x81   | recovery (16)                     | PatientRecovery                                   |
| 0x82   | pid (16)                          | DeskRecovery: present if the patient allows it    |
| 0x88   | erasure (16)                      | Erasure: request, decision and certificates       |
| 0x89   | due (8, BE) ‖ erasure (16)        | empty: index of unfinished requests               |
| 0x8A   | batch (16)                        | ErasedOf: its records that are erased             |
| 0x8B   | pid (16) ‖ erasure (16)           | empty: index of a patient's requests              |
| 0x8C   | custodian (16) ‖ holder (16)      | Holder: who keeps replicas for a custodian        |
| 0x90   | account key (32)                  | TradeKey: a member's anonymous key for trade      |
| 0x91   | tag (32)                          | empty: this ring signature tag has been used      |
| 0x92   | product (16)                      | the manufacturer's id                             |
| 0x93   | lot (8)                           | Lot                                               |
| 0x94   | pack (8)                          | Pack                                              |
| 0x95   | pack (8) ‖ lot (8)                | how many units of the lot are in it (4, BE)       |
| 0x96   | lot (8) ‖ pack (8)                | empty: index of outermost packs with this lot     |
| 0x97   | unit (16)                         | Unit                                              |
| 0x98   | account key (32)                  | the organisation that took over a trade key       |
| 0xA0   | gateway (16)                      | VitalsGateway: the head of its chain of anchors   |
| 0xB0   | study (16)                        | Study: its phase and counters                     |
| 0xB1   | study (16) ‖ number (4, BE)       | StudyVersion, from 1                              |
| 0xB2   | study (16) ‖ number (4, BE)       | RecordedCut: a data cut                           |
| 0xB3   | study (16) ‖ number (4, BE)       | RecordedRun: an analysis                          |
| 0xC6   | pid (16)                          | the Conditions of the patient's consents          |
| 0xC7   | access id (16)                    | PolicyResult                                      |
| 0xC7   | access id (16) ‖ consent (16)     | empty: this restriction's condition admitted it   |
"""

from p2pledger.health.threshold.dkg import CeremonyId
from p2pledger.primitives.crypto import sha256

ORGANISATION = b"\x10"
ORGANISATION_NAME = b"\x11"
KEY_OWNER = b"\x12"
IDENTITY = b"\x13"
CREDENTIAL = b"\x14"
RULES = b"\x15"
KEY_PERIOD = b"\x16"
PATIENT_STATUS = b"\x17"
PATIENT_HISTORY = b"\x18"
CLAIM_CODE = b"\x19"
PAPER_POLICY = b"\x1a"
ORGANISATION_PROPOSALS = b"\x1b"
ORGANISATION_PROPOSAL = b"\x1c"
BATCH = b"\x20"
INTEGRITY_ALERT = b"\x22"
VERSION = b"\x23"
FIRST_VERSION = b"\x24"
CONSENT = b"\x30"
CONSENT_PID = b"\x31"
CONSENT_COUNT = b"\x32"
PROXY = b"\x33"
PROXY_FOR = b"\x34"
DECEASED = b"\x35"
HAS_BLOCKS = b"\x36"
RECOVERY_CODE = b"\x37"
CONSENT_DETAIL = b"\x38"
CONSENT_RULE = b"\x39"
PROXY_LIMIT = b"\x3a"
PROXY_RULES = b"\x3b"
CONSENT_SIGNER = b"\x3c"
SIGNED_BEFORE = b"\x3d"
NARROWED = b"\x3e"
CONDITIONS = b"\xc6"
POLICY_RESULT = b"\xc7"
ACCESS = b"\x40"
BROKEN_GLASS = b"\x41"
REVIEW_DUE = b"\x42"
ORGANISATION_RATE = b"\x43"
PERSON_RATE = b"\x44"
REFUSALS = b"\x45"
OFFLINE_HEAD = b"\x46"
SEQUENCE_HEAD = b"\x47"
LOG_HEAD = b"\x50"
LOG_LINE = b"\x51"
RELEASE_LINE = b"\x52"
ACCESS_EXPIRY = b"\x53"
NEXT_EXPIRY = b"\x54"
LOG_MIGRATION = b"\x55"
PRUNING = b"\x60"
PRUNING_COUNT = b"\x61"
CEREMONY = b"\x70"
DEAL = b"\x71"
SHOWN_SHARE = b"\x72"
OUTCOME = b"\x73"
JOINT_KEY = b"\x74"
NEWEST_KEY = b"\x75"
RELEASED = b"\x76"
DEPOSIT_KEY = b"\x77"
DEPOSIT_TABLE = b"\x78"
NEWEST_TABLE = b"\x79"
DEPOSITED = b"\x7a"
TABLE_USE = b"\x7b"
SHARE_REPORTS = b"\x7c"
GUARDIANSHIP = b"\x80"
RECOVERY = b"\x81"
DESK_RECOVERY = b"\x82"
ERASURE = b"\x88"
ERASURE_DUE = b"\x89"
ERASED = b"\x8a"
PATIENT_ERASURE = b"\x8b"
HOLDER = b"\x8c"
TRADE_KEY = b"\x90"
TRADE_TAG = b"\x91"
PRODUCT = b"\x92"
LOT = b"\x93"
PACK = b"\x94"
CONTENT = b"\x95"
LOT_PACK = b"\x96"
UNIT = b"\x97"
TRADE_SUCCESSOR = b"\x98"
VITALS_GATEWAY = b"\xa0"
STUDY = b"\xb0"
STUDY_VERSION = b"\xb1"
DATA_CUT = b"\xb2"
ANALYSIS = b"\xb3"


def organisation(identifier: bytes) -> bytes:
    return ORGANISATION + identifier


def organisation_name(name: str) -> bytes:
    return ORGANISATION_NAME + sha256(name.encode())


def key_owner(account: bytes) -> bytes:
    return KEY_OWNER + account


def identity(did: bytes) -> bytes:
    return IDENTITY + did


def credentials(did: bytes) -> bytes:
    """Return the prefix of all credentials of an identity."""
    return CREDENTIAL + did


def credential(did: bytes, role: str) -> bytes:
    return credentials(did) + role.encode().ljust(16, b"\0")


def organisation_proposal(number: int) -> bytes:
    """Return the key of an open proposal about an organisation."""
    return ORGANISATION_PROPOSAL + number.to_bytes(8, "big")


def key_periods(identifier: bytes) -> bytes:
    """Return the prefix of the key history of an identity or organisation."""
    return KEY_PERIOD + identifier


def key_period(identifier: bytes, number: int) -> bytes:
    return key_periods(identifier) + number.to_bytes(4, "big")


def patient_status(pid: bytes) -> bytes:
    return PATIENT_STATUS + pid


def patient_history(pid: bytes, number: int) -> bytes:
    """Return the state key of one entry, counted from 1, in the history of a patient's enrolment."""
    return PATIENT_HISTORY + pid + number.to_bytes(8, "big")


def claim_code(code_key: bytes) -> bytes:
    """Return the state key of an issued claim code, given the public key that is derived from the code."""
    return CLAIM_CODE + code_key


def recovery_code(code_key: bytes) -> bytes:
    """Return the state key of a pending recovery code, given the public key that is derived from the code."""
    return RECOVERY_CODE + code_key


def desk_recovery(pid: bytes) -> bytes:
    return DESK_RECOVERY + pid


def conditions(pid: bytes) -> bytes:
    return CONDITIONS + pid


def policy_result(access_id: bytes) -> bytes:
    return POLICY_RESULT + access_id


def admitted_by(access_id: bytes, restriction: bytes) -> bytes:
    """Return the state key that says that a restriction's condition has admitted an access. It expires with that."""
    return POLICY_RESULT + access_id + restriction


def has_blocks(pid: bytes) -> bytes:
    return HAS_BLOCKS + pid


def batch(identifier: bytes) -> bytes:
    return BATCH + identifier


def integrity_alerts(pid: bytes) -> bytes:
    """Return the prefix of all integrity alerts about a patient's records."""
    return INTEGRITY_ALERT + pid


def integrity_alert(pid: bytes, batch_id: bytes, index: int, author: bytes) -> bytes:
    return integrity_alerts(pid) + batch_id + index.to_bytes(8, "big") + author


def versions(batch_id: bytes) -> bytes:
    """Return the prefix of the version entries of a batch's records."""
    return VERSION + batch_id


def version(batch_id: bytes, index: int) -> bytes:
    return versions(batch_id) + index.to_bytes(8, "big")


def first_version(handle: bytes) -> bytes:
    """Return the state key that maps a record handle to the handle of the record's first version."""
    return FIRST_VERSION + handle


def consents(pid: bytes) -> bytes:
    """Return the prefix of all consents of a patient."""
    return CONSENT + pid


def consent(pid: bytes, identifier: bytes) -> bytes:
    return CONSENT + pid + identifier


def consent_details(pid: bytes) -> bytes:
    """Return the prefix of the details of all of a patient's consents."""
    return CONSENT_DETAIL + pid


def consent_detail(pid: bytes, identifier: bytes) -> bytes:
    return CONSENT_DETAIL + pid + identifier


def consent_pid(identifier: bytes) -> bytes:
    """Return the state key that maps a consent id to its patient's id."""
    return CONSENT_PID + identifier


def consent_count(pid: bytes) -> bytes:
    """Return the state key of the number and total size of a patient's consents."""
    return CONSENT_COUNT + pid


def proxies(pid: bytes) -> bytes:
    """Return the prefix of all proxies of a patient."""
    return PROXY + pid


def proxy(pid: bytes, did: bytes) -> bytes:
    return proxies(pid) + did


def proxy_limit(pid: bytes, did: bytes) -> bytes:
    """Return the state key that says whether a proxy's powers cover sensitive records."""
    return PROXY_LIMIT + pid + did


def consent_signer(pid: bytes, identifier: bytes) -> bytes:
    """Return the state key of the did of the proxy who signed a consent."""
    return CONSENT_SIGNER + pid + identifier


def signed_before(pid: bytes, did: bytes) -> bytes:
    """Return the state key of the ids of the consents that a proxy may have signed under earlier appointments."""
    return SIGNED_BEFORE + pid + did


def narrowed(pid: bytes) -> bytes:
    """Return the state key of the ids of a patient's consents that a proxy's limit has narrowed for good."""
    return NARROWED + pid


def proxy_for(did: bytes, pid: bytes) -> bytes:
    """Return the state key of an entry in the index of the patients for whom a proxy acts."""
    return PROXY_FOR + did + pid


def deceased(pid: bytes) -> bytes:
    return DECEASED + pid


def access(identifier: bytes) -> bytes:
    return ACCESS + identifier


def access_expiry(due_ms: int, access_id: bytes) -> bytes:
    """Return the state key of an entry in the queue of accesses to delete, given the first access in that entry."""
    return ACCESS_EXPIRY + due_ms.to_bytes(8, "big") + access_id


def broken_glass(access_id: bytes) -> bytes:
    """Return the state key of an emergency access and its review."""
    return BROKEN_GLASS + access_id


def review_due(due_ms: int, access_id: bytes) -> bytes:
    """Return the state key of an entry in the index of open emergency access reviews, which is sorted by deadline."""
    return REVIEW_DUE + due_ms.to_bytes(8, "big") + access_id


def organisation_rate(identifier: bytes) -> bytes:
    """Return the state key of an organisation's counts of allowed and emergency accesses."""
    return ORGANISATION_RATE + identifier


def person_rate(did: bytes) -> bytes:
    """Return the state key of a person's counts of allowed and emergency accesses."""
    return PERSON_RATE + did


def refusals(account: bytes) -> bytes:
    return REFUSALS + account


def offline_head(organisation: bytes) -> bytes:
    """Return the state key of the count and last hash of an organisation's offline emergency openings."""
    return OFFLINE_HEAD + organisation


def sequence_head(organisation: bytes, sequence: bytes) -> bytes:
    """Return the state key of the count and last hash of one machine's own sequence of emergency openings."""
    return SEQUENCE_HEAD + organisation + sequence


def log_head(pid: bytes) -> bytes:
    return LOG_HEAD + pid


def log_lines(pid: bytes) -> bytes:
    """Return the prefix of a patient's access log."""
    return LOG_LINE + pid


def log_line(pid: bytes, sequence: int) -> bytes:
    return LOG_LINE + pid + log_sequence(sequence)


def release_lines(pid: bytes) -> bytes:
    """Return the prefix of a patient's release log."""
    return RELEASE_LINE + pid


def release_line(pid: bytes, sequence: int) -> bytes:
    return release_lines(pid) + log_sequence(sequence)


def log_sequence(sequence: int) -> bytes:
    return sequence.to_bytes(8, "big")


def pruning(number: int) -> bytes:
    return PRUNING + number.to_bytes(8, "big")


def _sharing(ceremony: CeremonyId) -> bytes:
    return ceremony.key_epoch.to_bytes(8, "big") + ceremony.share_epoch.to_bytes(8, "big")


def ceremony(identifier: CeremonyId) -> bytes:
    return CEREMONY + _sharing(identifier)


def deals(identifier: CeremonyId) -> bytes:
    """Return the state key prefix of all deals in one DKG or resharing."""
    return DEAL + _sharing(identifier)


def deal(identifier: CeremonyId, dealer: int) -> bytes:
    return deals(identifier) + bytes([dealer])


def shown_shares(identifier: CeremonyId) -> bytes:
    """Return the state key prefix of all sub-shares that dealers revealed in one DKG or resharing."""
    return SHOWN_SHARE + _sharing(identifier)


def shown_share(identifier: CeremonyId, dealer: int, receiver: int) -> bytes:
    """Return the state key of a sub-share that a dealer revealed in answer to a complaint."""
    return shown_shares(identifier) + bytes([dealer, receiver])


def outcome(identifier: CeremonyId) -> bytes:
    """Return the state key of the threshold key that a DKG or resharing produced."""
    return OUTCOME + _sharing(identifier)


def joint_key(key_epoch: int) -> bytes:
    """Return the state key of an active threshold key, with its newest set of share holders."""
    return JOINT_KEY + key_epoch.to_bytes(8, "big")


def share_reports(key_epoch: int) -> bytes:
    """Return the state key of the nodes' reports about their shares of a threshold key."""
    return SHARE_REPORTS + key_epoch.to_bytes(8, "big")


def releases(access_id: bytes) -> bytes:
    """Return the state key prefix of all key release reports for an access."""
    return RELEASED + access_id


def released(access_id: bytes, validator: bytes) -> bytes:
    """Return the state key of one validator's key release report for an access."""
    return releases(access_id) + validator


def deposit_key(validator: bytes) -> bytes:
    return DEPOSIT_KEY + validator


def deposit_table(number: int) -> bytes:
    return DEPOSIT_TABLE + number.to_bytes(8, "big")


def deposits(batch_id: bytes) -> bytes:
    """Return the prefix of all deposit acknowledgements for a batch."""
    return DEPOSITED + batch_id


def deposited(batch_id: bytes, validator: bytes) -> bytes:
    """Return the state key of one validator's deposit acknowledgements for a batch."""
    return deposits(batch_id) + validator


def table_use(custodian: bytes) -> bytes:
    """Return the state key of a custodian's number of records per deposit table."""
    return TABLE_USE + custodian


def guardianship(pid: bytes) -> bytes:
    return GUARDIANSHIP + pid


def recovery(identifier: bytes) -> bytes:
    return RECOVERY + identifier


def erasure(identifier: bytes) -> bytes:
    return ERASURE + identifier


def erasure_due(due_ms: int, identifier: bytes) -> bytes:
    """Return the state key of an entry in the index of unfinished erasure requests, which is sorted by deadline."""
    return ERASURE_DUE + due_ms.to_bytes(8, "big") + identifier


def erased(batch_id: bytes) -> bytes:
    """Return the state key of the set of a batch's records that are erased."""
    return ERASED + batch_id


def patient_erasures(pid: bytes) -> bytes:
    """Return the prefix of all erasure requests for a patient."""
    return PATIENT_ERASURE + pid


def patient_erasure(pid: bytes, identifier: bytes) -> bytes:
    return patient_erasures(pid) + identifier


def holders(custodian: bytes) -> bytes:
    """Return the prefix of all replica holders of a custodian."""
    return HOLDER + custodian


def holder(custodian: bytes, organisation: bytes) -> bytes:
    return holders(custodian) + organisation


def trade_key(account: bytes) -> bytes:
    return TRADE_KEY + account


def trade_successor(account: bytes) -> bytes:
    """Return the state key of the id of the organisation that has taken over a stopped trade key."""
    return TRADE_SUCCESSOR + account


def trade_tag(tag: bytes) -> bytes:
    """Return the state key that marks a ring signature's tag as used."""
    return TRADE_TAG + tag


def product(handle: bytes) -> bytes:
    return PRODUCT + handle


def lot(handle: bytes) -> bytes:
    return LOT + handle


def pack(handle: bytes) -> bytes:
    return PACK + handle


def contents(pack: bytes) -> bytes:
    """Return the prefix of all lots in a pack."""
    return CONTENT + pack


def content(pack: bytes, lot: bytes) -> bytes:
    """Return the state key of the number of a lot's units in a pack."""
    return contents(pack) + lot


def lot_packs(lot: bytes) -> bytes:
    """Return the prefix of all outermost packs that contain units of a lot."""
    return LOT_PACK + lot


def lot_pack(lot: bytes, pack: bytes) -> bytes:
    return lot_packs(lot) + pack


def unit(handle: bytes) -> bytes:
    return UNIT + handle


def vitals_gateway(identifier: bytes) -> bytes:
    return VITALS_GATEWAY + identifier


def study(identifier: bytes) -> bytes:
    return STUDY + identifier


def study_version(identifier: bytes, number: int) -> bytes:
    return STUDY_VERSION + identifier + number.to_bytes(4, "big")


def data_cut(identifier: bytes, number: int) -> bytes:
    return DATA_CUT + identifier + number.to_bytes(4, "big")


def analysis(identifier: bytes, number: int) -> bytes:
    return ANALYSIS + identifier + number.to_bytes(4, "big")
