"""Answer GetAppointments from the latest state."""

from itertools import islice

from p2pledger.health import queries, state_keys
from p2pledger.health.consent import proxies, proxy_limits
from p2pledger.health.identity import directory
from p2pledger.health.wire.patient_api import APPOINTMENTS_MAX, Appointment, AppointmentsReply, GetAppointments
from p2pledger.primitives.ids import AccountKey, Bytes16
from p2pledger.state.view import StateView


def appointments(account: AccountKey, request: GetAppointments, time_ms: int, state: StateView) -> AppointmentsReply:
    """Return one page of the patients for whom this key acts. A key that is not current acts for nobody."""
    caller = directory.identity_by_key(account, state)
    if caller is None:
        return AppointmentsReply(request.id, (), None)
    index = state.scan(state_keys.proxy_for(caller.did, b""), request.start or b"")
    pids = [Bytes16(key[-16:]) for key, _ in islice(index, APPOINTMENTS_MAX + 1)]
    found = (_appointment(pid, account, time_ms, state) for pid in pids[:APPOINTMENTS_MAX])
    return AppointmentsReply(request.id, tuple(filter(None, found)), next(iter(pids[APPOINTMENTS_MAX:]), None))


def _appointment(pid: Bytes16, account: AccountKey, time_ms: int, state: StateView) -> Appointment | None:
    held = (proxies.acting(pid, account, power, time_ms, state) for power in ("read", "consent", "erase"))
    proxy, custodian = next(filter(None, held), None), queries.custodian_of(pid, state)
    if proxy is None or custodian is None or proxy_limits.is_herself(pid, proxy.terms.proxy, state):
        return None
    terms, is_limited = proxy.terms, proxy_limits.is_limited(proxy, time_ms, state)
    return Appointment(pid, custodian, terms.kind, terms.powers, terms.valid_to_ms, is_limited)
