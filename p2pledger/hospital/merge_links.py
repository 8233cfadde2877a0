"""Ask the gateway in [gateway] for a patient's merges, on behalf of programs that cannot reach the FHIR server."""

from p2pledger.hospital.derived import overlay_base
from p2pledger.node.home.home import Home
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import ConfigError, Unavailable


async def follow_links(home: Home, account: SigningKey, pid: bytes, now_ms: int) -> None:
    """Have the home's gateway, if it has one, report a patient's merges to the vault service. Raises Unavailable."""
    if not (base := overlay_base(home.config)):
        return
    try:
        from p2pledger.http.outgoing import load_outgoing
        from p2pledger.portal.gateway_client import PortalGateway
        from p2pledger.portal.gateway_enrolment import GatewayEnrolment

        gateway = PortalGateway(base, load_outgoing(home.config.outgoing, home.layout.root))
    except (ImportError, ConfigError) as error:  # The gateway's libraries are optional.
        raise Unavailable(f"the FHIR gateway cannot be asked from this machine: {error}") from error
    await GatewayEnrolment(gateway, home.founding.chain, home.card.organisation, account).follow_links(pid, now_ms)
