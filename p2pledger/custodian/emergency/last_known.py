"""Judge the opening of an emergency summary without any service or node, by the copies that the services have left.

This is the last resort in an emergency, so only a known refusal stops it: the patient's own choice, or the reader's
suspension. Neither lapses because a copy is old. If the node's mark shows that the copies lack a change, the node's own
store is read instead. It is not the first choice, because it is slow to open, and may be why the node is down.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from p2pledger.custodian.consents.cards import Cards
from p2pledger.custodian.home_state import home_state, require_readable_state
from p2pledger.custodian.node_client import home_copy_keys
from p2pledger.custodian.patients.reviews import ReviewRows
from p2pledger.custodian.reads.duplicates import latest_duplicates
from p2pledger.custodian.service import database
from p2pledger.custodian.service.database import Tables
from p2pledger.health import parameters
from p2pledger.health.consent.evaluator import EvaluationContext, Reader
from p2pledger.health.enrolment.status import status_of
from p2pledger.health.queries import custodian_of
from p2pledger.home.change_mark import last_change
from p2pledger.home.home import Home
from p2pledger.home.paths import glob, is_dir
from p2pledger.node.storage.state_store import LmdbStateSnapshot
from p2pledger.primitives.errors import Code, ConfigError, Rejected, StoreError
from p2pledger.records.judge.chain_judge import consents_in, decide_by_rule
from p2pledger.records.judge.copy_file import CopiedState, CopyFile
from p2pledger.records.judge.patient_judge import hospital_rule
from p2pledger.records.judge.readers import reader_with_key
from p2pledger.records.judge.state_copy import FOLDER
from p2pledger.records.request_search import RequestTerms, RequestVariant, unsigned_request
from p2pledger.records.staff_access import unknown_record
from p2pledger.service.database.keys import StoreKeys
from p2pledger.state.view import StateView
from p2pledger.wallet.consents import ConsentCard
from p2pledger.wallet.keyring import PersonKeys

_Names = tuple[list[bytes], tuple[ConsentCard, ...]]
_GLANCE_S = 2.0
"""How long the node's store is searched for damage, while a doctor waits."""


@dataclass(frozen=True, slots=True)
class LastKnownState:
    """The copies of the state in one folder, and the custodian's store."""

    folder: Path
    keys: StoreKeys
    tables: Tables
    changed: int = 0
    """The node's last change, if its mark says that."""
    node_state: Callable[[], AbstractContextManager[LmdbStateSnapshot]] | None = None

    @staticmethod
    def of(home: Home) -> "LastKnownState":
        """Return what a member's home knows. Raises ConfigError."""
        tables = database.open_tables(home, database.custodian_of(home))
        changed, node_state = last_change(home.layout) or 0, partial(_node_state, home) if is_dir(home.state) else None
        return LastKnownState(home.layout.root / FOLDER, home_copy_keys(home), tables, changed, node_state)

    def check_opening(self, pid: bytes, person: PersonKeys, now_ms: int, linked: Sequence[bytes] = ()) -> bool:
        """Raise Rejected if the newest state forbids an opening. Return False if a ban may have been missed.

        A damaged copy is skipped. A failure of the custodian's store raises StoreError, so that it cannot lift a ban.
        `linked` has duplicates that the store may lack.
        """
        names = self.tables.read_despite_outage(partial(self._names, pid, linked))
        copies = self._newest_first()
        if self.node_state is not None and (copied := max(copies.values(), default=0)) < self.changed:
            with suppress(StoreError, ConfigError, OSError), self.node_state() as state:
                if state.height > copied:
                    return self._check(state, pid, names, person, now_ms) and state.height >= self.changed
        for path, height in copies.items():
            with suppress(StoreError), closing(CopyFile(path, self.keys, "ro")) as file:
                return self._check(CopiedState(file), pid, names, person, now_ms) and height >= self.changed
        return False

    def duplicates(self, pid: bytes) -> list[bytes]:
        """Return the identities that are merged with a patient. Raises StoreError."""
        on_chain = None
        for path in self._newest_first():
            with suppress(StoreError), closing(CopyFile(path, self.keys, "ro")) as file:
                state = CopiedState(file)
                on_chain = None if custodian_of(pid, state) is None else status_of(pid, state).merged
                break
        return latest_duplicates(self.tables, pid, on_chain)

    def _newest_first(self) -> dict[Path, int]:
        """Return the height of each full copy."""
        heights = dict[Path, int]()
        for path in glob(self.folder, "*.db"):
            with suppress(StoreError), closing(CopyFile(path, self.keys, "ro")) as file:
                if file.progress.fill_from is None:
                    heights[path] = file.progress.height
        return dict(sorted(heights.items(), key=lambda one: -one[1]))

    def _check(self, state: StateView, pid: bytes, names: _Names, person: PersonKeys, now_ms: int) -> bool:
        found = reader_with_key(person.account, now_ms, state)
        if found is Code.E_SUSPENDED:
            raise Rejected(
                Code.E_SUSPENDED, "you or your organisation are suspended, so you cannot open an emergency note"
            )
        if (custodian := custodian_of(pid, state)) is None:
            return False
        roles, groups = ((), ()) if isinstance(found, Code) else (found.roles, found.groups)
        reader = Reader(person.did, person.organisation, roles, groups, may_break_glass=True)
        unconfirmed, cards = names
        rule = hospital_rule(consents_in(state, pid, unconfirmed, now_ms), ())
        setting = EvaluationContext(parameters.of(state).default_policy, now_ms, is_deceased=False)
        terms, index = RequestTerms(person.organisation, "BTG", now_ms), unknown_record(pid, custodian)
        requests = (unsigned_request(terms, index, RequestVariant(card)) for card in (None, *cards))
        if all(decide_by_rule(one, reader, rule, setting).code for one in requests):
            raise Rejected(Code.E_BTG_FORBIDDEN, "the patient has not allowed you emergency access")
        return True

    def _names(self, pid: bytes, linked: Sequence[bytes]) -> _Names:
        """Return the other identities whose restrictions hold for a patient, and her consent cards."""
        with self.tables.reading() as rows:
            unconfirmed = ReviewRows(rows).binding(pid)
        return [*unconfirmed, *linked], Cards.stored(self.tables, pid)


@contextmanager
def _node_state(home: Home) -> Iterator[LmdbStateSnapshot]:
    require_readable_state(home, _GLANCE_S)
    with home_state(home) as state:
        yield state
