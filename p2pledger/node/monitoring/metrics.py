"""Define the node's Prometheus metrics. Names follow CometBFT's, with the prefix `p2pledger_`, and use base units.

No label ever names a peer, member or patient: labels are a few codes and kinds that are known in advance. Each labelled
series is created once, so no label is looked up per transaction.
"""

from dataclasses import dataclass

from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram

from p2pledger.engine.diagnosis import ProblemKind
from p2pledger.primitives.errors import Code

_S = (0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0)
SIGNED_KINDS = ("vote", "batch", "transaction", "submission")
"""The kinds of signed object by which verified signatures are counted. The node that first receives a transaction
counts it as a `submission`.
"""
PHASES = ("verify_vote", "verify_batch", "verify_submission", "engine", "store", "flush", "release")
"""The phases whose CPU time is counted. The rest goes to TLS, framing, the client port and the event loop."""
_COUNTS = (1, 2, 5, 10, 20, 50, 100, 200, 500, 1_000, 2_000, 5_000)


@dataclass(frozen=True, slots=True)
class Metrics:
    """The node's Prometheus metrics, one field for each. All of them are registered in `registry`."""

    registry: CollectorRegistry
    node_info: Gauge
    node_ready: Gauge
    node_troubles: dict[ProblemKind, Gauge]
    node_cpu_seconds: dict[str, Counter]
    node_engine_thread_cpu_seconds: Counter

    consensus_height: Gauge
    consensus_epoch: Gauge
    consensus_view: Gauge
    consensus_validators: Gauge
    consensus_missing_validators: Gauge
    consensus_nonvoting_validators: Gauge
    consensus_stalled_seconds: Gauge
    consensus_time_ahead_seconds: Gauge
    consensus_is_primary: Gauge
    consensus_view_changes: Counter
    consensus_equivocations: Counter
    consensus_dropped: Counter
    consensus_block_time_seconds: Gauge
    consensus_block_interval_seconds: Histogram
    consensus_block_transactions: Histogram
    consensus_diverged: Gauge

    clock_offset_seconds: Gauge

    mempool_transactions: Gauge
    mempool_bytes: Gauge
    mempool_batches: Gauge

    admission_accepted: Counter
    admission_rejected: dict[Code, Counter]

    p2p_links: Gauge
    p2p_observers: Gauge
    p2p_received_bytes: Counter
    p2p_sent_bytes: Counter
    p2p_relayed: Counter
    p2p_dropped: Counter
    p2p_faults: Counter
    p2p_handshakes_refused: Counter

    client_connections: Gauge
    client_requests: Counter
    client_malformed: Counter
    client_refused: Counter
    client_throttled: Counter

    execution_height: Gauge
    execution_transactions: Counter
    execution_unflushed_transactions: Gauge
    execution_refused: dict[Code, Counter]
    execution_internal_errors: Counter

    verify_signatures: dict[str, Counter]
    verify_bad_signatures: Counter

    store_commits: Counter
    store_commit_seconds: Histogram
    store_free_bytes: Gauge
    store_used_bytes: Gauge

    sync_blocks: Counter

    lines_missing: Gauge
    lines_lost: Gauge
    lines_complete_copies: Gauge

    release_shares: Counter
    release_refused: dict[Code, Counter]
    release_unreported: Gauge
    sharing_phase: Gauge
    sharing_key_epoch: Gauge
    sharing_share_epoch: Gauge
    sharing_holds_share: Gauge

    erasure_unfinished: Gauge
    erasure_overdue: Gauge
    erasure_uncertified: Gauge


def make_metrics(registry: CollectorRegistry | None = None) -> Metrics:
    """Create all metrics, by default in a new registry, so that several nodes can run in one test process."""
    registry = CollectorRegistry() if registry is None else registry

    def gauge(name: str, text: str, labels: tuple[str, ...] = ()) -> Gauge:
        return Gauge(name, text, labels, namespace="p2pledger", registry=registry)

    def counter(name: str, text: str) -> Counter:
        return Counter(name, text, namespace="p2pledger", registry=registry)

    def by_code(name: str, text: str) -> dict[Code, Counter]:
        family = Counter(name, text, ("code",), namespace="p2pledger", registry=registry)
        return {code: family.labels(code.name) for code in Code if code is not Code.OK}

    def by_kind(name: str, text: str, label: str, kinds: tuple[str, ...]) -> dict[str, Counter]:
        family = Counter(name, text, (label,), namespace="p2pledger", registry=registry)
        return {kind: family.labels(kind) for kind in kinds}

    def troubles(name: str, text: str) -> dict[ProblemKind, Gauge]:
        family = gauge(name, text, ("kind",))
        return {kind: family.labels(str(kind)) for kind in ProblemKind}

    def histogram(name: str, text: str, buckets: tuple[float, ...]) -> Histogram:
        return Histogram(name, text, namespace="p2pledger", registry=registry, buckets=buckets)

    return Metrics(
        registry=registry,
        node_info=gauge(
            "node_info",
            "Always 1. The labels give the software version, the newest protocol version it supports, and the chain id",
            ("version", "protocol", "chain"),
        ),
        node_ready=gauge(
            "node_ready",
            "1 if the node is ready: it is in sync, its votes count, it is linked to a quorum and the chain is "
            "advancing; otherwise 0",
        ),
        node_troubles=troubles(
            "node_troubles", "Number of problems that the node's health check currently finds, by kind"
        ),
        node_cpu_seconds=by_kind(
            "node_cpu_seconds", "CPU time used by the node, in seconds, by phase", "phase", PHASES
        ),
        node_engine_thread_cpu_seconds=counter(
            "node_engine_thread_cpu_seconds",
            "CPU time used by the thread that runs the engine and the network, in seconds; more cores cannot share it",
        ),
        consensus_height=gauge("consensus_height", "Height of the last committed block"),
        consensus_epoch=gauge("consensus_epoch", "Epoch to which the next block will belong"),
        consensus_view=gauge("consensus_view", "Current consensus view of this node"),
        consensus_validators=gauge("consensus_validators", "Number of validators in the current epoch"),
        consensus_missing_validators=gauge(
            "consensus_missing_validators", "Number of validators to which this node has no live link"
        ),
        consensus_nonvoting_validators=gauge(
            "consensus_nonvoting_validators",
            "Number of validators that are unreachable or whose votes are not arriving",
        ),
        consensus_stalled_seconds=gauge(
            "consensus_stalled_seconds", "Seconds for which no block has been committed although work is waiting"
        ),
        consensus_time_ahead_seconds=gauge(
            "consensus_time_ahead_seconds",
            "Time of the last committed block minus this machine's clock, in seconds; normally negative",
        ),
        consensus_is_primary=gauge(
            "consensus_is_primary", "1 if this validator is the primary of the current view, otherwise 0"
        ),
        consensus_view_changes=counter(
            "consensus_view_changes", "View changes that this validator has started or joined"
        ),
        consensus_equivocations=counter(
            "consensus_equivocations", "Equivocations seen: pairs of conflicting messages signed by one validator"
        ),
        consensus_dropped=counter(
            "consensus_dropped", "Messages from peers that were rejected as invalid or over a limit"
        ),
        consensus_block_time_seconds=gauge(
            "consensus_block_time_seconds", "Time of the last committed block, in Unix seconds"
        ),
        consensus_block_interval_seconds=histogram(
            "consensus_block_interval_seconds", "Seconds between consecutive blocks at this node", _S
        ),
        consensus_block_transactions=histogram(
            "consensus_block_transactions", "Number of transactions per block", _COUNTS
        ),
        consensus_diverged=gauge(
            "consensus_diverged",
            "1 if this node has halted because its execution result differs from the chain's, otherwise 0",
        ),
        clock_offset_seconds=gauge(
            "clock_offset_seconds", "This machine's clock minus the clock of most validators, in seconds"
        ),
        mempool_transactions=gauge("mempool_transactions", "Number of transactions waiting in this node's mempool"),
        mempool_bytes=gauge("mempool_bytes", "Bytes of transactions waiting in this node's mempool"),
        mempool_batches=gauge(
            "mempool_batches", "Number of transaction batches that this node holds and that are not in a block yet"
        ),
        admission_accepted=counter("admission_accepted", "Transactions accepted from clients"),
        admission_rejected=by_code(
            "admission_rejected", "Transactions from clients that were rejected before ordering, by error code"
        ),
        p2p_links=gauge("p2p_links", "Number of live links to other nodes"),
        p2p_observers=gauge("p2p_observers", "Number of observers that this node is serving"),
        p2p_received_bytes=counter("p2p_received_bytes", "Bytes received from other nodes"),
        p2p_sent_bytes=counter("p2p_sent_bytes", "Bytes sent to other nodes"),
        p2p_relayed=counter(
            "p2p_relayed", "Reserved for messages relayed on behalf of other nodes; not counted yet, so always 0"
        ),
        p2p_dropped=counter("p2p_dropped", "Messages to peers that were dropped because the send queue was full"),
        p2p_faults=counter("p2p_faults", "Peer links closed because the peer violated the protocol"),
        p2p_handshakes_refused=counter(
            "p2p_handshakes_refused",
            "Incoming peer connections that were refused during the handshake, for example for not having a member's "
            "certificate",
        ),
        client_connections=gauge("client_connections", "Number of open client connections"),
        client_requests=counter("client_requests", "Requests received from clients"),
        client_malformed=counter(
            "client_malformed", "Client sessions closed because the client sent a malformed request"
        ),
        client_refused=counter(
            "client_refused", "Connections to the client port that were refused or closed before a session began"
        ),
        client_throttled=counter("client_throttled", "Times a client was throttled for sending too fast"),
        execution_height=gauge("execution_height", "Height of the last executed block"),
        execution_transactions=counter("execution_transactions", "Transactions executed"),
        execution_unflushed_transactions=gauge(
            "execution_unflushed_transactions",
            "Number of executed transactions not yet written to the state store; a restart executes them again",
        ),
        execution_refused=by_code("execution_refused", "Executed transactions that a contract refused, by error code"),
        execution_internal_errors=counter(
            "execution_internal_errors",
            "Unexpected errors inside contracts. Each one is a bug, so alert on any increase",
        ),
        verify_signatures=by_kind("verify_signatures", "Signatures verified, by what was signed", "kind", SIGNED_KINDS),
        verify_bad_signatures=counter(
            "verify_bad_signatures", "Messages and submitted transactions that failed verification"
        ),
        store_commits=counter("store_commits", "Durable writes to the ledger store"),
        store_commit_seconds=histogram(
            "store_commit_seconds", "Duration of a durable write to the ledger store, in seconds", _S
        ),
        store_free_bytes=gauge("store_free_bytes", "Free bytes on the disk that holds the stores"),
        store_used_bytes=gauge("store_used_bytes", "Bytes of disk space used by the ledger and state stores"),
        sync_blocks=counter(
            "sync_blocks", "Reserved for blocks fetched from peers while catching up; not counted yet, so always 0"
        ),
        release_shares=counter("release_shares", "Decryption shares that this validator has released to readers"),
        release_refused=by_code("release_refused", "Requests for decryption shares that were refused, by error code"),
        release_unreported=gauge(
            "release_unreported",
            "Number of accesses for which this validator has released shares that are not yet reported on the chain",
        ),
        sharing_phase=gauge(
            "sharing_phase",
            "Phase (1 to 5) of the running distributed key generation or resharing; 0 if none is running",
        ),
        sharing_key_epoch=gauge(
            "sharing_key_epoch", "Key epoch of the newest active threshold key; 0 if there is none yet"
        ),
        sharing_share_epoch=gauge(
            "sharing_share_epoch", "Share epoch of the newest threshold key, which increases with each resharing"
        ),
        sharing_holds_share=gauge(
            "sharing_holds_share", "1 if this validator holds its share of the newest threshold key, otherwise 0"
        ),
        lines_missing=gauge("lines_missing", "Number of lines of patients' logs that this node has yet to fetch"),
        lines_lost=gauge("lines_lost", "Number of lines of patients' logs that the operator has accepted as lost"),
        lines_complete_copies=gauge(
            "lines_complete_copies",
            "Number of validators that report holding all lines of patients' logs; NaN if this node is not one",
        ),
        erasure_unfinished=gauge("erasure_unfinished", "Number of unfinished erasure requests, across all custodians"),
        erasure_overdue=gauge(
            "erasure_overdue", "Number of erasure requests that this organisation has not decided by their deadline"
        ),
        erasure_uncertified=gauge(
            "erasure_uncertified",
            "Number of decided erasures for which this organisation has not yet certified that everything is deleted",
        ),
    )
