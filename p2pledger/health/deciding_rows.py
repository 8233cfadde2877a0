"""Which state rows decide accesses, and which of them one member's services may copy (docs/reference/outages.md)."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from p2pledger.contracts.tables import ENTRIES
from p2pledger.contracts.values import ID, Type
from p2pledger.health import state_keys
from p2pledger.health.deployed import catalogue
from p2pledger.health.deployed import keys as deployed_keys
from p2pledger.health.identity import directory
from p2pledger.primitives.ids import AccountKey
from p2pledger.state.view import StateView

ABOUT_AN_IDENTITY = frozenset(
    state_keys.IDENTITY
    + state_keys.CREDENTIAL
    + state_keys.PATIENT_STATUS
    + state_keys.CONSENT
    + state_keys.CONSENT_COUNT
    + state_keys.CONSENT_DETAIL
    + state_keys.CONSENT_SIGNER
    + state_keys.SIGNED_BEFORE
    + state_keys.NARROWED
    + state_keys.HAS_BLOCKS
    + state_keys.CONDITIONS
    + state_keys.PROXY
    + state_keys.PROXY_LIMIT
    + state_keys.DECEASED
    + state_keys.GUARDIANSHIP
)
"""The first bytes of the keys whose next 16 bytes name a patient or a member of staff."""
SETTINGS = (
    state_keys.RULES,
    state_keys.CONSENT_RULE,
    state_keys.PAPER_POLICY,
    state_keys.PROXY_RULES,
    deployed_keys.POLICIES,
)
"""The keys of the consortium's rules."""
KINDS = ABOUT_AN_IDENTITY.union(
    *SETTINGS,
    state_keys.ORGANISATION,
    state_keys.KEY_OWNER,
    state_keys.REFUSALS,
    state_keys.CONSENT_PID,
    deployed_keys.DEPLOYMENT,
    deployed_keys.PROGRAM,
    deployed_keys.ROW,
    deployed_keys.SIZE,
    deployed_keys.LITERAL[:1],
)
"""The first bytes of all keys that the judge reads."""
_IDS = re.compile(rb"(?=\xc4\x10(.{16}))", re.DOTALL)
"""Finds the MessagePack strings of 16 bytes in the key of a contract's row."""
_INDEX_ENTRY = re.compile(rb"[^\0]+\0\w+" + ENTRIES)


def subject_of(key: bytes) -> bytes:
    """Return the name of the rows that are stored together with this one. No scan of the judge goes beyond them."""
    assert key[0] in KINDS, f"rows of kind {key[0]:#x} are not copied, and must not be taken for absent"
    if key[0] in ABOUT_AN_IDENTITY:
        assert len(key) > 16, "a copy cannot list identities"
        return key[1:17]
    return b"" if key in SETTINGS else key[1:] + key[:1] * 17  # The length tells it from an identity.


def contracts_read(state: StateView) -> dict[str, bool]:
    """Return the contracts whose rows a policy or condition can read, each with whether it can reach all of them.

    A program can look up a row about another patient than the one in question only if a table gives it her id.
    """
    found = dict[str, bool]()
    for name in catalogue.names(state):
        deployment = catalogue.deployment_of(name, state)
        if deployment is not None and deployment.use != "contract":
            program = catalogue.program_of(deployment.program, state)
            tables = (*program.tables.values(), *(one.schema for one in program.foreign.values()))
            finds_ids = any(one.order is not None or _has_ids(one.value) for one in tables)
            for read in (name, *(one.contract for one in program.foreign.values())):
                found[read] = found.get(read, False) or finds_ids
    return found


def _has_ids(kind: Type) -> bool:
    return kind == ID or any(map(_has_ids, kind.parts))


def prefixes(contracts: Iterable[str]) -> list[bytes]:
    """Return the prefixes of all deciding rows in ascending order, given the contracts that policies read."""
    plain = (bytes([kind]) for kind in KINDS if kind != deployed_keys.ROW[0])
    return sorted([*plain, *map(deployed_keys.rows, contracts)])


@dataclass(frozen=True, slots=True)
class MemberRows:
    """Selects the deciding rows for one member: all but those about other members' patients."""

    organisation: bytes
    contracts: Mapping[str, bool]
    """The result of `contracts_read`."""
    state: StateView

    def include(self, key: bytes, value: bytes | None) -> bool:
        """Return whether the member's copy has this deciding row."""
        kind = key[:1]
        if key[0] in ABOUT_AN_IDENTITY:
            return not self._is_foreign(key[1:17])
        if kind == state_keys.CONSENT_PID:
            return value is None or not self._is_foreign(value)
        if kind in (state_keys.KEY_OWNER, state_keys.REFUSALS):
            owner = directory.key_owner(AccountKey(key[1:]), self.state)
            return owner is None or not self._is_foreign(owner.id)
        if kind == deployed_keys.ROW and not self.contracts.get(deployed_keys.contract_of(key) or ""):
            return not _INDEX_ENTRY.match(key) and not any(map(self._is_foreign, _IDS.findall(key)))
        return True

    def _is_foreign(self, did: bytes) -> bool:
        identity = directory.identity_of(did, self.state)
        return identity is not None and identity.kind == "patient" and identity.organisation != self.organisation
