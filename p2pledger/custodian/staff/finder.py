"""Find a member of staff by name for a patient, so that she can block somebody who has never asked for her records.

The staff list is not public. She must know the name, and has only a few searches a day.
"""

from dataclasses import dataclass

import trio

from p2pledger.custodian.access_log.explanations import LogExplainer
from p2pledger.custodian.patients.name_search import search_words
from p2pledger.custodian.staff.accounts import StaffAccounts
from p2pledger.custodian.staff.credentials import personal_group
from p2pledger.custodian.staff.names import StaffNames, name_statement
from p2pledger.custodian.staff.registration import Staff
from p2pledger.health.identity.personal_groups import personal_among
from p2pledger.primitives.codec import encode
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.records.wire.portal_wire import FoundStaff, SearchStaff, SignedName, StaffSearchReply
from p2pledger.records.wire.privacy_wire import NAME_CHARACTERS_MAX

SEARCHES_PER_DAY = 20
_COUNTS = "patients' staff searches"
_TITLES = frozenset({"dr", "dra", "dott", "ssa", "prof", "med", "md", "phd", "rn", "mr", "mrs", "ms"})


def is_named(typed: str, name: str) -> bool:
    """Return whether somebody has typed a whole name, or at least two whole words of it. Titles do not count."""
    wanted, words = (search_words(one) - _TITLES for one in (typed, name))
    is_whole = bool(words) and "".join(typed.split()) == "".join(name.split())  # Japanese names need no space.
    return is_whole or (wanted <= words and len(wanted) >= min(2, len(words)) > 0)


@dataclass(frozen=True, slots=True)
class StaffFinder:
    """The handler for `SearchStaff`."""

    staff: Staff

    async def answer(self, request: SearchStaff) -> StaffSearchReply:
        """Return each matching person once. Raises Rejected(E_QUOTA), Unavailable or StoreError."""
        await trio.to_thread.run_sync(self._count, request.pid)
        listed = await trio.to_thread.run_sync(self._listed, await self.staff.accounts(), request.name)
        people = await self._signed_in(request.name) | listed
        return StaffSearchReply(tuple(sorted(people.values(), key=lambda one: one.name.name)))

    def _count(self, pid: bytes) -> None:
        day = self.staff.tables.now_ms() // DAY_MS
        with self.staff.tables.transaction() as rows:
            if rows.increment(_COUNTS, encode((pid, day)), expires_ms=(day + 1) * DAY_MS) > SEARCHES_PER_DAY:
                raise Rejected(Code.E_QUOTA, f"a patient can search for staff {SEARCHES_PER_DAY} times a day")

    def _listed(self, accounts: StaffAccounts, typed: str) -> dict[bytes, FoundStaff]:
        """Search our staff list. A personal group is known before its owner has ever signed in."""
        wallet, chain, found = self.staff.wallet, self.staff.ledger().founding.chain, dict[bytes, FoundStaff]()
        for ids in accounts.staff.ids.values():
            if is_named(typed, ids.name) and (person := accounts.look_up(ids.subject)):
                group, name = personal_group(wallet.custodian, person.original_names[0]), ids.name[:NAME_CHARACTERS_MAX]
                signature = wallet.account.sign(name_statement(chain, (wallet.organisation, group), name))
                found[group] = FoundStaff(SignedName(wallet.organisation, group, name, signature), person.role)
        return found

    async def _signed_in(self, typed: str) -> dict[bytes, FoundStaff]:
        """Search the names that we and our partners have signed. A block of one device covers the person's others."""
        tables, found = self.staff.tables, dict[bytes, FoundStaff]()
        explainer = LogExplainer(tables, self.staff.ledger, self.staff.wallet.custodian)
        names = await trio.to_thread.run_sync(
            lambda: [one for one in StaffNames(tables).all().values() if is_named(typed, one.name)]
        )
        for one in names:
            if held := await explainer.credentials((one.organisation, one.did)):
                newest = max(held, key=lambda credential: credential.valid_from_ms)
                groups = personal_among((group.handle for group in newest.groups), one.organisation)
                signed = SignedName(one.organisation, one.did, one.name, one.signature)
                found[groups[0] if groups else one.did] = FoundStaff(signed, newest.role)
        return found
