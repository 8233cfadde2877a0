"""The system's size and time limits, each with its reason. Anything without a limit would be sized by an attacker.

Limits that decide whether a block is valid are the same on every node, and cannot be configured locally.
"""

VALIDATORS_MAX = 50
"""Certificates carry up to a quorum of 65-byte votes; 50 keeps one below 2.5 KB."""
WINDOW_DEFAULT = 4
"""The number of heights open above the last committed one (P2). Four are enough to hide one round trip."""
WINDOW_MAX = 8

TRANSACTION_BYTES_MAX = 64 * 1024
"""A consent with 16 exceptions and 64 operations fits many times over."""
OPERATIONS_MAX = 64
COSIGNERS_MAX = 16
"""Cosigners of one transaction, such as guardians or founding organisations. Each costs a signature check."""
NONCE_WINDOW = 1024
"""The number of transactions that one sender may have in flight, in any order."""
EXPIRY_AHEAD_MS_MAX = 24 * 3600 * 1000
"""A signed transaction can wait at most a day; replay protection need not remember for longer."""

BATCH_TRANSACTIONS_MAX = 500
BATCH_BYTES_MAX = 1024 * 1024
BATCH_SEAL_TRANSACTIONS = 200
BATCH_SEAL_MS = 100
"""The longest that transactions wait to be batched while their node's previous batch is still unordered."""
BLOCK_TRANSACTIONS_MAX = 5_000
BLOCK_TRANSACTIONS_TARGET = 1_000
BLOCK_TRANSACTIONS_LEAST = 200
"""The smallest block size to which a slow primary reduces its target when blocks take too long."""
BLOCK_BYTES_MAX = 2 * 1024 * 1024
BLOCK_BATCHES_MAX = 1_000
"""This limits the batch ids in a header to 32 KB."""
BLOCK_DELAY_MS = 100
"""The longest that batches wait for the previous block to execute, or for other batches to be verified."""
QUIET_MS = 50
"""The idle time after a block with transactions before an empty block publishes its roots. Longer under load."""
ORIGIN_WINDOW = 1024
"""The unordered batches that one origin may have, and the size of the window that tracks its sequence numbers."""

VIEWS_AHEAD_MAX = 8
"""Votes are kept for at most this many views above our own (P23)."""

STATE_KEY_BYTES_MAX = 256
STATE_VALUE_BYTES_MAX = 64 * 1024
"""LMDB keys must stay below 511 bytes. A larger value would be a health record, and those never enter the chain."""

FRAME_BYTES_MAX = 4 * 1024 * 1024
"""The largest frame: a range of blocks with bodies, twice BLOCK_BYTES_MAX."""
HANDSHAKE_BYTES_MAX = 4 * 1024
HANDSHAKE_S_MAX = 5.0
CLIENT_FRAME_BYTES_MAX = 1024 * 1024
CLIENT_REPLY_BYTES_MAX = 8 * 1024 * 1024
"""The longest reply: a page of an access log with its proof."""
LOG_PAGE_BYTES_MAX = 4 * 1024 * 1024
"""The access log lines in one reply, about 15,000 of them. The proof's 64 headers add at most 2 MiB."""

SYNC_RANGE_BLOCKS_MAX = 64
SYNC_RANGE_BYTES_MAX = 2 * 1024 * 1024
SYNC_TAIL_HEADERS_MAX = 16_384
"""More headers than fit in a frame. We send at most WINDOW_MAX, which is all that 0.1.0 nodes can read, but they send
more than that when their ledger has few certificates.
"""
PAST_BLOCKS_MAX = 512
"""Header-only blocks in one state sync reply. They take about as many bytes as a reply with full blocks."""

CHECKPOINT_INTERVAL = 100
"""The number of heights between state roots. A busy chain hashes its changed keys this often."""
CHECKPOINT_TRANSACTIONS = 3_000
"""This many transactions also force a checkpoint, because a flush holds every changed page in memory at once."""
DRIFT_MS_DEFAULT = 10_000
HEARTBEAT_MS_DEFAULT = 60_000
TIMEOUT_MS_DEFAULT = 1_000
TIMEOUT_MS_CAP = 8_000
TERM_HEIGHTS_DEFAULT = 10_000
"""Committed heights after which a primary steps down (P24)."""

SEATS_COMING_MAX = 16
"""New validators in one change. Their member cards take 8 KB, and each costs two signature checks."""
PROPOSAL_VOTE_MS = 14 * 24 * 3600 * 1000
"""How long a proposal is open for votes. Two weeks allow for the holidays of members' boards."""
PROPOSAL_NOTICE_MS = 24 * 3600 * 1000
"""The notice period between the vote and the change, so that nobody is surprised and votes can be withdrawn."""
PROPOSAL_READY_MS = 7 * 24 * 3600 * 1000
"""How long nodes have to become ready after the notice. Somebody may have to upgrade or repair a machine."""
PUBLICITY_MS = 7 * 24 * 3600 * 1000
"""The time between the last signature on a recovered chain's genesis and its first block. During this time, anybody can
prove that the old chain went further.
"""
OWN_SEAT_CHANGE_MS = 24 * 3600 * 1000
"""How often an organisation may change its own validators without a vote. Each change ends an epoch."""

PRUNE_DISTANCE_HEIGHTS = 100
"""The most recent heights, which cannot be pruned because clients fetch receipts and nodes catch up from them."""

MEMPOOL_TRANSACTIONS_MAX = 20_000
MEMPOOL_BYTES_MAX = 32 * 1024 * 1024
POOL_BATCH_BYTES_MAX = 64 * 1024 * 1024
"""Memory for the unordered batches of all origins. Further batches are dropped, and fetched once a block names them."""

CONSENTS_PER_PATIENT_MAX = 256
CONSENT_BYTES_PER_PATIENT_MAX = 256 * 1024
"""A request that names no consent is checked against all of them, which takes each node a few milliseconds at most."""
PROXIES_PER_PATIENT_MAX = 32
"""A lifetime's parents, attorneys and legal guardians, including former ones. Each is looked up by its own key."""
BREAK_GLASS_RECORDS_MAX = 256
"""An emergency needs a chart, not an archive."""
BREAK_GLASS_REVIEW_MS_DEFAULT = 72 * 3600 * 1000
BREAK_GLASS_WINDOW_MS_DEFAULT = 30 * 24 * 3600 * 1000
BREAK_GLASS_ALARM_USES_DEFAULT = 20
BREAK_GLASS_ALARM_PERMILLE_DEFAULT = 20
"""Once there are twenty emergency accesses, 2% of all accesses is too many for them to be exceptions."""
REFUSALS_WINDOW_MS_DEFAULT = 3600 * 1000
REFUSALS_MAX_DEFAULT = 200
"""Two hundred refusals in an hour are more than a person's mistakes; they point to a program in a loop."""
ERASE_DECISION_MS_DEFAULT = 30 * 24 * 3600 * 1000
"""A month to answer (GDPR Art. 12(3))."""
GUARDIANS_MAX = 16
"""Each approval costs every node a signature check, and nobody has more people to trust with wallet recovery."""
RECOVERY_DELAY_MIN_MS_DEFAULT = 24 * 3600 * 1000
RECOVERY_DELAY_MS_MAX = 90 * 24 * 3600 * 1000
"""A patient who had to wait any longer to recover a wallet might as well have lost it."""
RECOVERY_LONG_MS_DEFAULT = 14 * 24 * 3600 * 1000
"""The delay of a recovery that cannot be vetoed: long enough for somebody who is away to hear of it."""
FREEZE_MAX_MS_DEFAULT = 30 * 24 * 3600 * 1000
"""Long enough for two vetoed recoveries and one that cannot be vetoed."""
SPAN_MS_MAX = 366 * 24 * 3600 * 1000
"""A longer duration in the parameters almost certainly uses the wrong unit."""

CEREMONY_PHASE_MS = 120_000
"""The block time that each phase of distributed key generation waits for a silent node, enough for it to restart."""
CEREMONY_BYTES_MAX = 32 * 1024
"""Enough for the state of a key generation with 50 validators, each accused by all the others."""

RELEASES_REPORTED_MAX = 256
"""Accesses in one key release report from a validator, which makes about 5 KB."""
RELEASE_RECORDS_MAX = 256
"""Records in one request for key shares, which takes a validator about a quarter of a second."""
DEPOSIT_KEYS_MAX = 16
"""Deposit keys over one validator's lifetime. Each creates a permanent table, so there are at most 800 tables."""
DEPOSITS_OWED_MAX = 64
"""Record batches whose acknowledgement a node has not yet seen on the chain. Each takes about 10 KB to track."""

ERASURES_WAITING_MAX = 16
"""Undecided erasure requests for one patient. Anybody who needs more should wait for the answers first."""
ERASED_BATCHES_MAX = 256
"""Record batches in one erasure decision, enough for a lifetime of care at one hospital."""
ERASE_DECISION_BYTES_MAX = 32 * 1024
"""A decision must fit in one state value, together with its request and its certificates."""
REVISIONS_MAX = 1_000
"""New record versions in one operation. They take 24 KB, and each writes three state values."""
VERSIONS_ERASED_MAX = 20_000
"""Records with several versions in one erasure decision. This many take a fifth of a second to execute."""
HOLDERS_MAX = 15
"""Organisations that keep replicas for one custodian. With the custodian, sixteen must then certify an erasure."""

FHIR_FILE_BYTES_MAX = 64 * 1024 * 1024
"""The input for one record batch, which is held in memory: 100 times the sample bundles. Files may be larger."""
FHIR_ENTRIES_MAX = 10_000
"""Records in one record batch, whose Merkle leaves and manifest are built in one go."""
FHIR_RESOURCE_BYTES_MAX = 16 * 1024 * 1024
"""One resource. A scanned document in a Binary fits; an imaging study should be stored outside the record."""
FHIR_DEPTH_MAX = 64
"""Nested objects and arrays; FHIR resources stay below 20, and Python's parser must never reach its own limit."""
