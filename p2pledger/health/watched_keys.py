"""List the state keys that concern a patient or an auditor, so that clients can fetch them in bulk.

No contract uses this module, so it is the same in all protocol versions.
"""

from collections.abc import Iterator
from heapq import merge
from itertools import islice

from p2pledger.health import queries, state_keys
from p2pledger.health.access import break_glass
from p2pledger.health.deployed import keys as deployed_keys
from p2pledger.health.identity import credentials, directory, guardian_state
from p2pledger.health.policies.conditions import conditions_of
from p2pledger.health.records import erasure
from p2pledger.health.threshold_key import contracts as threshold_key_contracts
from p2pledger.primitives.ids import AccountKey, Bytes16
from p2pledger.state.view import StateView

DUE_MAX = 5_000
"""The most open emergency reviews, and the most open erasure requests, that `of_organisation` searches."""


def of_patient(pid: bytes, state: StateView) -> Iterator[bytes]:
    """Yield the state keys of a patient's data, and of what the patient's device needs in order to act.

    The consent count lets the client prove that no consent is missing; there is no such count for proxies or erasures.
    Erasures come last, because only their number is unlimited.
    """
    yield from (
        state_keys.RULES,
        state_keys.NEWEST_KEY,
        state_keys.joint_key(threshold_key_contracts.newest_epoch(state)),
    )
    yield from (
        state_keys.identity(pid),
        state_keys.log_head(pid),
        state_keys.consent_count(pid),
        state_keys.guardianship(pid),
        state_keys.patient_status(pid),
        state_keys.desk_recovery(pid),
    )
    held = guardian_state.guardianship_of(pid, state)
    if held is not None and held.pending is not None:
        yield state_keys.recovery(held.pending)
    if conditions := conditions_of(pid, state):
        yield state_keys.conditions(pid)
        yield from map(deployed_keys.deployment, sorted({one.template for one in conditions.values()}))
    for prefix in (state_keys.consents(pid), state_keys.proxies(pid)):
        yield from (key for key, _ in state.scan(prefix))
    yield from (state_keys.erasure(key[-16:]) for key, _ in state.scan(state_keys.patient_erasures(pid)))


def may_read(account: AccountKey, key: bytes, state: StateView) -> bool:
    """Extend `queries.may_read_state`: patients may also read about their consents, proxies and emergency reviews."""
    if queries.may_read_state(account, key, state):
        return True
    if key[:1] in (state_keys.CONSENT_DETAIL, state_keys.CONSENT_SIGNER, state_keys.PROXY_LIMIT):
        return queries.may_see_patient(account, key[1:17], state)
    used = break_glass.emergency_access_of(key[1:], state) if key[:1] == state_keys.BROKEN_GLASS else None
    return used is not None and queries.may_see_patient(account, used.pid, state)


def audited_by(account: AccountKey, time_ms: int, state: StateView) -> Bytes16 | None:
    """Return the organisation for which this key has a valid auditor's credential at this block time, or None."""
    identity = directory.identity_by_key(account, state)
    if identity is None or directory.is_stopped(identity, state):
        return None
    held = credentials.credentials_of(identity.did, state)
    return identity.organisation if any(one.role == "auditor" and one.is_valid(time_ms) for one in held) else None


def of_organisation(organisation: bytes, state: StateView) -> Iterator[bytes]:
    """Yield the state keys of the reviews and erasures that await an organisation, earliest deadline first."""
    for _, found in merge(_reviews(organisation, state), _erasures(organisation, state)):
        yield from found


def has_unsearched(state: StateView) -> bool:
    """Return whether the result of `of_organisation` may be incomplete.

    That function examines only the first `DUE_MAX` open reviews of emergency accesses and the first `DUE_MAX` open
    erasure requests on the whole chain. This one returns True if there are more of either.
    """
    return any(
        list(islice(state.scan(due), DUE_MAX, DUE_MAX + 1)) for due in (state_keys.REVIEW_DUE, state_keys.ERASURE_DUE)
    )


def _reviews(organisation: bytes, state: StateView) -> Iterator[tuple[int, list[bytes]]]:
    """Yield the deadline and the state keys of each review that awaits the organisation.

    The review's own key comes last, so that a truncated reply never has a review without the values that explain it.
    """
    for used in islice(break_glass.pending(state), DUE_MAX):
        if organisation in (used.organisation, queries.custodian_of(used.pid, state)):
            signers = map(state_keys.key_owner, used.signers)
            yield used.due_ms, [*signers, state_keys.access(used.access_id), state_keys.broken_glass(used.access_id)]


def _erasures(organisation: bytes, state: StateView) -> Iterator[tuple[int, list[bytes]]]:
    for asked in islice(erasure.unfinished(state), DUE_MAX):
        if organisation in (asked.custodian, *asked.missing):
            yield asked.due_ms, [state_keys.erasure(asked.request.erase_id)]
