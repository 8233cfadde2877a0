"""The limits that released protocol versions use. A different value needs a new name and a new protocol version."""

from pkgutil import resolve_name

from p2pledger.primitives import limits

RULES_1 = {
    "BATCH_BYTES_MAX": 1_048_576,
    "BATCH_TRANSACTIONS_MAX": 500,
    "BLOCK_BATCHES_MAX": 1_000,
    "BLOCK_BYTES_MAX": 2_097_152,
    "BLOCK_TRANSACTIONS_MAX": 5_000,
    "BREAK_GLASS_RECORDS_MAX": 256,
    "CEREMONY_BYTES_MAX": 32_768,
    "CHECKPOINT_TRANSACTIONS": 3_000,
    "CONSENTS_PER_PATIENT_MAX": 256,
    "CONSENT_BYTES_PER_PATIENT_MAX": 262_144,
    "COSIGNERS_MAX": 16,
    "DEPOSITS_OWED_MAX": 64,
    "DEPOSIT_KEYS_MAX": 16,
    "ERASED_BATCHES_MAX": 256,
    "ERASE_DECISION_BYTES_MAX": 32_768,
    "ERASURES_WAITING_MAX": 16,
    "EXPIRY_AHEAD_MS_MAX": 86_400_000,
    "GUARDIANS_MAX": 16,
    "HOLDERS_MAX": 15,
    "NONCE_WINDOW": 1_024,
    "OPERATIONS_MAX": 64,
    "ORIGIN_WINDOW": 1_024,
    "PROXIES_PER_PATIENT_MAX": 32,
    "PRUNE_DISTANCE_HEIGHTS": 100,
    "RECOVERY_DELAY_MS_MAX": 7_776_000_000,
    "RELEASES_REPORTED_MAX": 256,
    "RELEASE_RECORDS_MAX": 256,
    "SPAN_MS_MAX": 31_622_400_000,
    "STATE_KEY_BYTES_MAX": 256,
    "STATE_VALUE_BYTES_MAX": 65_536,
    "TRANSACTION_BYTES_MAX": 65_536,
    "VALIDATORS_MAX": 50,
    "WINDOW_MAX": 8,
}
RULES_2 = {
    "primitives.limits.OWN_SEAT_CHANGE_MS": 86_400_000,
    "primitives.limits.PROPOSAL_NOTICE_MS": 86_400_000,
    "primitives.limits.PROPOSAL_READY_MS": 604_800_000,
    "primitives.limits.PROPOSAL_VOTE_MS": 1_209_600_000,
    "primitives.limits.PUBLICITY_MS": 604_800_000,
    "primitives.limits.REVISIONS_MAX": 1_000,
    "primitives.limits.SEATS_COMING_MAX": 16,
    "primitives.limits.VERSIONS_ERASED_MAX": 20_000,
    "health.medicines.contracts.UNITS_MAX": 3_000,
    "health.medicines.contracts.DISPENSED_MAX": 64,
    "health.medicines.contracts.LOTS_MOVED_MAX": 256,
    "health.medicines.stock.LEVELS_MAX": 4,
    "health.medicines.trade_keys.PERIOD_MS": 2_592_000_000,
    "health.trials.OUTCOMES_MAX": 256,
    "health.vitals.AHEAD_MS_MAX": 120_000,
    "health.key_release.deposit_usage.TABLES_MAX": 800,
}


def test_no_limit_of_released_rules_has_changed() -> None:
    """Nodes with another one would accept another block, or come to another receipt."""
    assert {name: getattr(limits, name) for name in RULES_1} == RULES_1
    assert {path: resolve_name(f"p2pledger.{path}") for path in RULES_2} == RULES_2
