"""Where clients get tokens, as SMART App Launch has it: from the provider's own document, and no promise beyond it."""

from collections.abc import Mapping
from typing import Any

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
"""What clients may be, by how they sign in."""
_OURS = ("permission-v1", "permission-v2", "permission-patient", "permission-user")
_SERVICES = "http://terminology.hl7.org/CodeSystem/restful-security-service"
_OAUTH_URIS = "http://fhir-registry.smarthealthit.org/StructureDefinition/oauth-uris"


def configuration(described: Mapping[str, Any]) -> dict[str, Any]:
    """`.well-known/smart-configuration`."""
    found = {name: described[name] for name in _TAKEN_OVER if name in described}
    found["code_challenge_methods_supported"] = [
        one for one in described.get("code_challenge_methods_supported", ()) if one != "plain"
    ]
    methods = described.get("token_endpoint_auth_methods_supported", ("client_secret_basic",))
    found["capabilities"] = [*_OURS, *(said for method, said in _CLIENTS.items() if method in methods)]
    if "fhirUser" in (*described.get("claims_supported", ()), *described.get("scopes_supported", ())):
        found["capabilities"].append("sso-openid-connect")
    return found


def security(described: Mapping[str, Any]) -> dict[str, Any]:
    """The same for the CapabilityStatement, where older clients look; `described` is empty where nobody says it."""
    named = {"token": "token_endpoint", "authorize": "authorization_endpoint"}
    found = [{"url": url, "valueUri": described[name]} for url, name in named.items() if name in described]
    extension = {"extension": [{"url": _OAUTH_URIS, "extension": found}]} if found else {}
    return {**extension, "cors": False, "service": [{"coding": [{"system": _SERVICES, "code": "SMART-on-FHIR"}]}]}
