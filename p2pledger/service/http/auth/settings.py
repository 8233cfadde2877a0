"""Define the settings that describe an identity provider."""

from typing import Annotated, Literal

import msgspec
from msgspec import Meta

_KNOWN = Literal["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "Ed25519"]


class TokensSection(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Your organisation's identity provider (OpenID Connect), which issues the callers' access tokens."""

    issuer: str
    """The provider's issuer URL. The `iss` claim of a token must equal it."""
    audience: str
    """The value that the `aud` claim of a token must contain."""
    algorithms: tuple[_KNOWN, ...] = ("RS256", "PS256", "ES256", "ES384")
    """The signature algorithms that are accepted for tokens."""
    patient_claim: str = "patient"
    """The claim that limits a token to one patient's chart."""
    subject_claim: str = "sub"
    """The claim that names a person as the staff list does, such as `oid` for Entra ID or `upn` for AD FS. Choose one
    that users cannot edit. To change it or the issuer later, see [the staff guide](../hospital/staff.md).
    """
    smart_capabilities: tuple[Annotated[str, Meta(pattern="^[!-~]+$")], ...] = ()
    """SMART capabilities that your provider has but does not list in its discovery document, such as
    `launch-standalone` and `context-standalone-patient`. The gateway announces them to applications.
    """
