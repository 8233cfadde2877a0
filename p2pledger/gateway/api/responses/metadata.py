"""Write the responses that describe the gateway: its CapabilityStatement, and how SMART applications get tokens.

The identity provider does the launching, so the gateway promises only what the provider's discovery document or the
settings say. SMART requires two lists that OpenID Connect does not, and that Entra ID leaves out: the PKCE methods
and the grant types. If they are missing, the gateway announces what SMART's own flows use.
"""

import json
from collections.abc import Mapping, Sequence
from typing import Any

from p2pledger.gateway.api.responses.reply import HttpReply
from p2pledger.gateway.r4 import Interface

_COPIED_FIELDS = (
    "issuer",
    "jwks_uri",
    "authorization_endpoint",
    "token_endpoint",
    "registration_endpoint",
    "introspection_endpoint",
    "revocation_endpoint",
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
"""The SMART client capability that each authentication method of the token endpoint implies."""
_PROVIDER_CAPABILITIES = (
    "launch-",
    "context-",
    "authorize-",
    "client-",
    "sso-",
    "permission-offline",
    "permission-online",
)
"""The prefixes of the capabilities that depend only on the identity provider."""
_GATEWAY_CAPABILITIES = ("permission-v1", "permission-v2", "permission-patient", "permission-user")
_SERVICES = "http://terminology.hl7.org/CodeSystem/restful-security-service"
_OAUTH_URIS = "http://fhir-registry.smarthealthit.org/StructureDefinition/oauth-uris"


def configuration(discovery: Mapping[str, Any], declared: Sequence[str] = ()) -> dict[str, Any]:
    """Build `.well-known/smart-configuration` from the provider's document and the capabilities in the settings."""
    found = {name: discovery[name] for name in _COPIED_FIELDS if name in discovery}
    methods = _listed(discovery, "token_endpoint_auth_methods_supported") or ["client_secret_basic"]
    challenges = _listed(discovery, "code_challenge_methods_supported") or ["S256"]
    found["code_challenge_methods_supported"] = [one for one in challenges if one != "plain"]
    found["grant_types_supported"] = _listed(discovery, "grant_types_supported") or [
        *(["authorization_code"] if "authorization_endpoint" in discovery else []),
        *(["client_credentials"] if "private_key_jwt" in methods or "authorization_endpoint" not in discovery else []),
    ]
    found["capabilities"] = [
        *_GATEWAY_CAPABILITIES,
        *(capability for method, capability in _CLIENTS.items() if method in methods),
    ]
    if "fhirUser" in (*_listed(discovery, "claims_supported"), *_listed(discovery, "scopes_supported")):
        found["capabilities"].append("sso-openid-connect")
    theirs = [one for one in _listed(discovery, "capabilities") if one.startswith(_PROVIDER_CAPABILITIES)]
    found["capabilities"] = [*dict.fromkeys([*found["capabilities"], *theirs, *declared])]
    return found


def _listed(discovery: Mapping[str, Any], name: str) -> list[str]:
    values = discovery.get(name)
    return [one for one in values if isinstance(one, str)] if isinstance(values, list) else []


def security(discovery: Mapping[str, Any], has_cors: bool = False) -> dict[str, Any]:
    """Build the CapabilityStatement's `security`, where older clients look. `discovery` may be empty."""
    named = {"token": "token_endpoint", "authorize": "authorization_endpoint"}
    found = [{"url": url, "valueUri": discovery[name]} for url, name in named.items() if name in discovery]
    extension = {"extension": [{"url": _OAUTH_URIS, "extension": found}]} if found else {}
    return {**extension, "cors": has_cors, "service": [{"coding": [{"system": _SERVICES, "code": "SMART-on-FHIR"}]}]}


def capability_reply(
    interface: Interface, base: str, started: str, discovery: Mapping[str, Any], *, has_cors: bool
) -> HttpReply:
    """Return the CapabilityStatement. `discovery` is the provider's discovery document, and may be empty."""
    return HttpReply(interface.capability_statement(base, started, security(discovery, has_cors)))


def smart_configuration_reply(discovery: Mapping[str, Any], declared: Sequence[str]) -> HttpReply:
    """Return the SMART configuration, given the provider's discovery document and the capabilities in the settings."""
    return HttpReply(json.dumps(configuration(discovery, declared)).encode(), media_type="application/json")
