"""Write the responses that describe the gateway: its CapabilityStatement, and how SMART applications get tokens.

The identity provider does the launching, so the gateway promises only what the provider's discovery document or the
settings say.
"""

import json
from collections.abc import Mapping, Sequence
from typing import Any

from p2pledger.gateway.api.responses.reply import HttpReply
from p2pledger.gateway.r4 import Interface

_TAKEN_OVER = (
    "issuer",
    "jwks_uri",
    "authorization_endpoint",
    "token_endpoint",
    "registration_endpoint",
    "introspection_endpoint",
    "revocation_endpoint",
    "grant_types_supported",
    "response_types_supported",
    "scopes_supported",
    "token_endpoint_auth_methods_supported",
    "token_endpoint_auth_signing_alg_values_supported",
)
_CLIENTS = {
    "none": "client-public",
    "client_secret_basic": "client-confidential-symmetric",
    "private_key_jwt": "client-confidential-asymmetric",
}
"""The kind of client that each way of authenticating at the token endpoint allows."""
_OF_PROVIDER = ("launch-", "context-", "authorize-", "client-", "sso-", "permission-offline", "permission-online")
"""The capabilities that depend on the provider alone, by prefix."""
_OURS = ("permission-v1", "permission-v2", "permission-patient", "permission-user")
_SERVICES = "http://terminology.hl7.org/CodeSystem/restful-security-service"
_OAUTH_URIS = "http://fhir-registry.smarthealthit.org/StructureDefinition/oauth-uris"


def configuration(described: Mapping[str, Any], declared: Sequence[str] = ()) -> dict[str, Any]:
    """Build `.well-known/smart-configuration` from the provider's document and the capabilities in the settings."""
    found = {name: described[name] for name in _TAKEN_OVER if name in described}
    found["code_challenge_methods_supported"] = [
        one for one in described.get("code_challenge_methods_supported", ()) if one != "plain"
    ]
    methods = described.get("token_endpoint_auth_methods_supported", ("client_secret_basic",))
    found["capabilities"] = [*_OURS, *(said for method, said in _CLIENTS.items() if method in methods)]
    if "fhirUser" in (*described.get("claims_supported", ()), *described.get("scopes_supported", ())):
        found["capabilities"].append("sso-openid-connect")
    listed = described.get("capabilities")
    theirs = [one for one in listed if str(one).startswith(_OF_PROVIDER)] if isinstance(listed, list) else []
    found["capabilities"] = [*dict.fromkeys([*found["capabilities"], *theirs, *declared])]
    return found


def security(described: Mapping[str, Any], has_cors: bool = False) -> dict[str, Any]:
    """Build the CapabilityStatement's `security`, where older clients look. `described` may be empty."""
    named = {"token": "token_endpoint", "authorize": "authorization_endpoint"}
    found = [{"url": url, "valueUri": described[name]} for url, name in named.items() if name in described]
    extension = {"extension": [{"url": _OAUTH_URIS, "extension": found}]} if found else {}
    return {**extension, "cors": has_cors, "service": [{"coding": [{"system": _SERVICES, "code": "SMART-on-FHIR"}]}]}


def capability_reply(
    interface: Interface, base: str, started: str, described: Mapping[str, Any], *, has_cors: bool
) -> HttpReply:
    """Return the CapabilityStatement. `described` is the provider's discovery document, and may be empty."""
    return HttpReply(interface.capability_statement(base, started, security(described, has_cors)))


def smart_configuration_reply(described: Mapping[str, Any], declared: Sequence[str]) -> HttpReply:
    """Return the SMART configuration, given the provider's discovery document and the capabilities in the settings."""
    return HttpReply(json.dumps(configuration(described, declared)).encode(), media_type="application/json")
