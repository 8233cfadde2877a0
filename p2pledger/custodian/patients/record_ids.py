"""Find the patients whose restrictions would stop working if a FHIR server gave their records new ids.

The chain has only keyed hashes of those ids, so a restriction cannot be matched with a renumbered record.
"""

from collections.abc import Iterator

from p2pledger.custodian.backup.restore_comparison import wait_for_fresh_state
from p2pledger.custodian.home_state import home_state
from p2pledger.health import state_keys
from p2pledger.health.consent.denials import Denial, denials_of
from p2pledger.health.enrolment.decisions import consents_of
from p2pledger.health.identity.directory import identity_of
from p2pledger.home.paths import is_dir
from p2pledger.primitives.errors import InvalidInput
from p2pledger.sdk.connector import Connector
from p2pledger.state.view import StateView


def restricting_by_id(organisation: bytes, state: StateView, now_ms: int) -> Iterator[bytes]:
    """Yield an organisation's patients who have hidden a record, a visit or an author's records."""
    for pid in sorted({key.removeprefix(state_keys.CONSENT)[:16] for key, _ in state.scan(state_keys.CONSENT)}):
        if (patient := identity_of(pid, state)) is not None and patient.organisation == organisation:
            denials = denials_of(consents_of(pid, state))
            if any(now_ms < one.source.terms.valid_to_ms and _names_ids(one) for one in denials):
                yield pid


def _names_ids(denial: Denial) -> bool:
    return bool(denial.part.records or denial.part.encounters or denial.part.authors)


def fetch_restricting_by_id(connection: Connector) -> list[bytes]:
    """Wait until the home's node has a fresh state, and return the patients whose restrictions depend on FHIR ids."""
    home, wallet = connection.home(), connection.organisation()
    if not is_dir(home.state):
        raise InvalidInput("only a node's state lists the patients' restrictions; run this in your node's home")
    connection.ask(wallet.account, lambda ledger: wait_for_fresh_state(ledger, home))
    with home_state(home) as state:
        return [*restricting_by_id(wallet.organisation, state, connection.session.now_ms())]
