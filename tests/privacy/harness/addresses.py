"""Where everything listens on the machine's network. These ports exist only inside the test's process."""

from tests.privacy.harness.machine import HOST
from tests.privacy.oracle.records import OURS, THEIRS

NODE_PORTS = (7100, 7101, 7102, 7103)
CUSTODIAN_PORTS = {OURS: 7200, THEIRS: 7201}
REPLICA_PORT = 7202
UPSTREAM_PORTS = {OURS: 7300, THEIRS: 7301}
GATEWAY_PORTS = {OURS: 7400, THEIRS: 7401}
OUR_GATEWAY_PORTS = (GATEWAY_PORTS[OURS], 7402)
ISSUER_PORT, SUBSCRIBER_PORT, OLD_GATEWAY_PORT = 7500, 7501, 7502
PATH = "/r4"
ISSUER, SUBSCRIBER = f"http://{HOST}:{ISSUER_PORT}", f"http://{HOST}:{SUBSCRIBER_PORT}"
OLD_GATEWAY = f"http://{HOST}:{OLD_GATEWAY_PORT}{PATH}"
"""The other member's gateway, without the routes that release 0.2.0 lacks."""
AUDIENCE = "https://fhir.example/r4"
THEIR_PATIENTS = "urn:example:patients-of-the-other-member"
"""The system under which our identifier table lists the other member's patients."""


def gateway(site: str) -> str:
    return f"http://{HOST}:{GATEWAY_PORTS[site]}{PATH}"


def upstream(site: str) -> str:
    return f"http://{HOST}:{UPSTREAM_PORTS[site]}/fhir"


def patients(site: str) -> str:
    """Return the system under which a hospital's identifier table lists its own patients."""
    return f"urn:example:{site}:patients"
