"""The system's size and time limits, each with its reason. Anything without a limit would be sized by an attacker.

Limits that decide whether a block is valid are the same on every node, and cannot be configured locally.
"""

VALIDATORS_MAX = 50
"""The most validators in an epoch. Each vote takes 65 bytes, so a certificate stays below 2.5 KB."""
WINDOW_DEFAULT = 4
"""How many heights above the last committed block may be voted on at once (P2). Four hide one network round trip."""
WINDOW_MAX = 8

TRANSACTION_BYTES_MAX = 64 * 1024
"""The largest transaction. A consent with 16 exceptions and 64 operations fits many times over."""
OPERATIONS_MAX = 64
COSIGNERS_MAX = 16
"""Cosigners of one transaction, such as guardians or founding organisations. Each costs a signature check."""
NONCE_WINDOW = 1024
"""The number of transactions that one sender may have in flight, in any order."""
EXPIRY_AHEAD_MS_MAX = 24 * 3600 * 1000
"""How far in the future a transaction's expiry may be. Replay protection need not remember it for longer."""

BATCH_TRANSACTIONS_MAX = 500
BATCH_BYTES_MAX = 1024 * 1024
BATCH_SEAL_TRANSACTIONS = 200
"""The size at which a batch is sent without waiting. Under heavy load it grows (`engine/pacing.py`)."""
BATCH_SEAL_MS = 100
"""How long transactions wait to be batched while their node's previous batch is still unordered. Longer under load."""
BLOCK_TRANSACTIONS_MAX = 5_000
BLOCK_TRANSACTIONS_TARGET = 1_000
BLOCK_TRANSACTIONS_BUSY = 3_000
"""The size to which blocks grow on busy machines. One above CHECKPOINT_TRANSACTIONS would enlarge the flushes."""
BLOCK_TRANSACTIONS_LEAST = 200
"""The smallest block size to which a slow primary reduces its target when blocks take too long."""
BLOCK_BYTES_MAX = 2 * 1024 * 1024
BLOCK_BATCHES_MAX = 1_000
"""The most transaction batches in a block, which keeps the batch ids in its header within 32 KB."""
BLOCK_STEPS_MAX = 1_000_000
"""The most steps of deployed programs in a block: a hundred of the most expensive calls, well within one timeout."""
PENDING_STEPS_MAX = 500_000
"""The steps of undecided transactions at which a node stops accepting metered ones. With the most expensive operation
on top, they still fit in one block, so a correct node's batch always does.
"""
POOL_STEPS_MAX = 3 * BLOCK_STEPS_MAX
"""The steps at which one origin's share of the batch pool is full. This bounds how long it can delay the others."""
BLOCK_DELAY_MS = 100
"""How long batches wait for the previous block to execute, or for other batches to be verified. Longer under load."""
QUIET_MS = 50
"""The idle time after a block with transactions before an empty block publishes its roots. Longer under load."""
ORIGIN_WINDOW = 1024
"""How many transaction batches of one node may wait to be ordered. It is also the size of the sliding window that
tracks the node's batch sequence numbers.
"""

BACKLOG_TRANSACTIONS = BLOCK_TRANSACTIONS_LEAST
"""This many pending transactions are a backlog. Fewer fit in the next block, so none needs to overtake another."""
URGENT_PER_SENDER_MAX = 64
"""The pending urgent transactions of one sender that get priority: more than the patients of a ward."""
URGENT_PER_LANE_MAX = 500
"""The pending urgent transactions of one kind that a node accepts on top of its ordinary ones."""
URGENT_BLOCK_TRANSACTIONS_MAX = 500
"""The most transactions in a block that overtake the backlog. The block has its usual share of the backlog too."""

VIEWS_AHEAD_MAX = 8
"""Votes are kept for at most this many views above our own (P23)."""

STATE_KEY_BYTES_MAX = 256
STATE_VALUE_BYTES_MAX = 64 * 1024
"""The largest state key and value. LMDB keys must stay below 511 bytes. Only a health record would need a larger value,
and health records never enter the chain.
"""

FRAME_BYTES_MAX = 4 * 1024 * 1024
"""The largest network frame between nodes. It must hold a block sync reply, so it is twice BLOCK_BYTES_MAX."""
HANDSHAKE_BYTES_MAX = 4 * 1024
HANDSHAKE_S_MAX = 5.0
CLIENT_FRAME_BYTES_MAX = 1024 * 1024
CLIENT_REPLY_BYTES_MAX = 8 * 1024 * 1024
"""The longest reply to a client, which must hold a page of an access log with its proof."""
LOG_PAGE_BYTES_MAX = 4 * 1024 * 1024
"""The size of the access log entries in one reply, about 15,000 entries. The proof's 64 headers add at most 2 MiB."""

STORED_LOG_PAGE_BYTES_MAX = 256 * 1024
"""The same for the line store, about 900 entries, because they are unpacked on the thread that votes."""
LOG_CHUNK_LINES = 64
"""The number of log lines that are packed, and sent to a peer, together. Reading one line unpacks all of them."""
LOG_CHUNKS_MAX = 128
"""The number of chunks in one request for log lines. Most logs are far shorter than a chunk."""
LOG_COPY_LINES = 512
"""A message with log lines ends with the chunk that reaches this many, because the thread that votes verifies them."""

ACCESS_MS_MAX = 30 * 86_400_000
"""The longest that one access lasts from protocol version 3 on. A consent may last longer; the reader asks again."""
ACCESS_KEPT_MS = 7 * 86_400_000
"""How long an access stays in the state after it has ended, so that late reports can still refer to it."""

SYNC_RANGE_BLOCKS_MAX = 64
SYNC_RANGE_BYTES_MAX = 2 * 1024 * 1024
SYNC_TAIL_HEADERS_MAX = 16_384
"""The most extra headers that we accept in a block sync reply, which is more than fit in a frame. We send at most
WINDOW_MAX, because 0.1.0 nodes cannot read more. They themselves send more when their ledger has few certificates.
"""
PAST_BLOCKS_MAX = 512
"""The most header-only blocks in one state sync reply. They take about as many bytes as a reply with full blocks."""

CHECKPOINT_INTERVAL = 100
"""The number of heights between state roots. A busy chain hashes its changed keys this often."""
CHECKPOINT_TRANSACTIONS = 3_000
"""The number of transactions after which a checkpoint is forced, because writing the state to disk holds every changed
database page in memory at once.
"""
DRIFT_MS_DEFAULT = 10_000
HEARTBEAT_MS_DEFAULT = 60_000
TIMEOUT_MS_DEFAULT = 1_000
TIMEOUT_MS_CAP = 8_000
TERM_HEIGHTS_DEFAULT = 10_000
"""The default number of committed blocks after which a primary steps down (P24)."""

SEATS_COMING_MAX = 16
"""The most validators that one proposal may add. Their member cards take 8 KB, and each costs two signature checks."""
PROPOSAL_VOTE_MS = 14 * 24 * 3600 * 1000
"""How long a proposal is open for votes. Two weeks allow for the holidays of members' boards."""
PROPOSAL_NOTICE_MS = 24 * 3600 * 1000
"""The notice period between a proposal's approval and the change, so that members can prepare or withdraw votes."""
PROPOSAL_READY_MS = 7 * 24 * 3600 * 1000
"""How long nodes have to report ready after a proposal's notice period. A machine may need an upgrade or a repair."""
PUBLICITY_MS = 7 * 24 * 3600 * 1000
"""The time between the last signature on a recovered chain's genesis and its first block. During this time, anybody can
prove that the old chain went further.
"""
OWN_SEAT_CHANGE_MS = 24 * 3600 * 1000
"""The shortest interval at which an organisation may change its own validators without a vote. Each change ends an
epoch.
"""

PRUNE_DISTANCE_HEIGHTS = 100
"""How many of the most recent blocks cannot be pruned, because clients and lagging nodes still need them."""

MEMPOOL_TRANSACTIONS_MAX = 20_000
MEMPOOL_BYTES_MAX = 32 * 1024 * 1024
POOL_BATCH_BYTES_MAX = 64 * 1024 * 1024
"""Memory for the unordered batches of all origins. Further batches are dropped, and fetched once a block names them."""

CONSENTS_PER_PATIENT_MAX = 256
CONSENT_BYTES_PER_PATIENT_MAX = 256 * 1024
"""The total size of one patient's consents. An access request that names no consent is checked against all of the
patient's consents, which at this size takes each node a few milliseconds at most.
"""
PROXIES_PER_PATIENT_MAX = 32
"""The most proxies that a patient can ever have: parents, attorneys and legal guardians, including former ones. Each
proxy is looked up by its own key.
"""
ENROL_PATIENTS_MAX = 1_000
"""The most patients in one enrolment operation. At 53 bytes each, they nearly fill a transaction."""
MERGED_PATIENTS_MAX = 16
"""The most identities of one person that can be merged. An access request is checked against the consents of all."""
CLAIM_CODE_MS_MAX = 90 * 24 * 3600 * 1000
"""The longest life of a claim code: enough for a letter and a long stay in hospital, but not for a forgotten drawer."""
BREAK_GLASS_RECORDS_MAX = 256
"""The most records in one emergency access. This is enough for emergency care, but not for a bulk export."""
BREAK_GLASS_REVIEW_MS_DEFAULT = 72 * 3600 * 1000
BREAK_GLASS_WINDOW_MS_DEFAULT = 30 * 24 * 3600 * 1000
BREAK_GLASS_ALARM_USES_DEFAULT = 20
BREAK_GLASS_ALARM_PERMILLE_DEFAULT = 20
"""The default share of emergency accesses that raises an alarm, once there are at least twenty. At 2% of all accesses,
they are no longer exceptions.
"""
REFUSALS_WINDOW_MS_DEFAULT = 3600 * 1000
REFUSALS_MAX_DEFAULT = 200
"""The default limit on one key's denied accesses and failed transactions. Two hundred in an hour point to a script in a
loop, not to a person's mistakes.
"""
ERASE_DECISION_MS_DEFAULT = 30 * 24 * 3600 * 1000
"""The default time for a custodian to decide an erasure request: one month, as in GDPR Art. 12(3)."""
GUARDIANS_MAX = 16
"""The most guardians per patient. Each guardian's approval of a wallet recovery costs every node a signature check, and
nobody has more people to trust with it.
"""
RECOVERY_DELAY_MIN_MS_DEFAULT = 24 * 3600 * 1000
RECOVERY_DELAY_MS_MAX = 90 * 24 * 3600 * 1000
"""The longest wallet recovery delay. A patient who had to wait any longer might as well have lost the wallet."""
RECOVERY_LONG_MS_DEFAULT = 14 * 24 * 3600 * 1000
"""The default delay of a wallet recovery that cannot be vetoed: long enough for an absent patient to hear of it."""
FREEZE_MAX_MS_DEFAULT = 30 * 24 * 3600 * 1000
"""The default limit on how long guardians can freeze a patient's key. It covers two vetoed wallet recoveries and one
that cannot be vetoed.
"""
SPAN_MS_MAX = 366 * 24 * 3600 * 1000
"""The longest duration in the chain parameters. A longer one almost certainly uses the wrong unit."""

CEREMONY_PHASE_MS = 120_000
"""The block time that each phase of distributed key generation waits for a silent node, enough for it to restart."""
CEREMONY_BYTES_MAX = 32 * 1024
"""The largest state of a distributed key generation: enough for 50 validators that all complain about each other."""

RELEASES_REPORTED_MAX = 256
"""The most accesses in one of a validator's key release reports, which then takes about 5 KB."""
RELEASE_RECORDS_MAX = 256
"""The most records in one request for key shares. Answering it takes a validator about a quarter of a second."""
DEPOSIT_KEYS_MAX = 16
"""The most deposit keys, to which one-time record secrets are encrypted, that a validator can ever register. Each key
adds a permanent deposit table to the state, so there are at most 800 tables.
"""
DEPOSITS_OWED_MAX = 64
"""The most record batches whose deposited key shares a node has acknowledged without yet seeing that acknowledgement on
the chain. Each takes about 10 KB to track.
"""

ERASURES_WAITING_MAX = 16
"""The most undecided erasure requests for one patient. Further requests must wait until some are decided."""
ERASED_BATCHES_MAX = 256
"""The most record batches in one erasure decision, enough for a lifetime of care at one hospital."""
ERASE_DECISION_BYTES_MAX = 32 * 1024
"""The largest erasure decision. It must fit in one state value, with its request and its erasure certificates."""
REVISIONS_MAX = 1_000
"""The most new record versions in one operation. They take 24 KB, and each writes three state values."""
VERSIONS_ERASED_MAX = 20_000
"""The most multi-version records in one erasure decision. This many take a fifth of a second to execute."""
HOLDERS_MAX = 15
"""The most organisations that keep vault replicas for one custodian. They and the custodian must all certify an
erasure.
"""

FHIR_FILE_BYTES_MAX = 64 * 1024 * 1024
"""The most FHIR input for one record batch, which is held in memory. It is 100 times the size of the sample bundles. An
input file may be larger.
"""
FHIR_ENTRIES_MAX = 10_000
"""The most records in one record batch, whose Merkle leaves and manifest are built in one go."""
FHIR_RESOURCE_BYTES_MAX = 16 * 1024 * 1024
"""The largest FHIR resource. A scanned document in a Binary fits; an imaging study should be stored elsewhere."""
FHIR_DEPTH_MAX = 64
"""The deepest nesting of JSON objects and arrays. FHIR resources stay below 20 levels, and Python's parser must never
reach its own recursion limit.
"""
