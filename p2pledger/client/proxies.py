"""Look up, with proofs, what a proxy may do for a patient. Only members may ask."""

from dataclasses import dataclass

from p2pledger.client.fresh import fresh_state
from p2pledger.client.ledger import LedgerClient
from p2pledger.health import state_keys
from p2pledger.health.consent.proxies import Proxy, decode_proxy
from p2pledger.health.consent.proxy_limits import limited_from_ms
from p2pledger.health.enrolment.status import decode_status
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Height


@dataclass(frozen=True, slots=True)
class ProvenProxy:
    """A proxy's registration, which may have ended."""

    proxy: Proxy
    limited_from_ms: int | None
    """When the proxy's powers begin to leave out sensitive records. None: never."""
    checkpoint: Height


async def proven_proxy(ledger: LedgerClient, pid: bytes, did: bytes) -> ProvenProxy:
    """Return a patient's proxy. Raises InvalidInput if there is none, and the errors of `fresh_state`."""
    height, data = await fresh_state(ledger, state_keys.proxy(pid, did))
    if data is None:
        raise InvalidInput(f"{did.hex()} was not a proxy of {pid.hex()} at height {height}, as the checkpoint proves")
    status_key = state_keys.patient_status(pid)
    values = {status_key: (await fresh_state(ledger, status_key))[1]}
    identities = (pid, *(one.pid for one in decode_status(values[status_key]).merged))
    for key in (state_keys.PROXY_RULES, *(state_keys.proxy_limit(one, did) for one in identities)):
        values[key] = (await fresh_state(ledger, key))[1]
    proxy = decode_proxy(data)
    return ProvenProxy(proxy, limited_from_ms(proxy, values), height)
