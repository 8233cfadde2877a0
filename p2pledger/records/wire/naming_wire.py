"""The messages with which a gateway learns how its organisation names people. Services of 0.4.0 refuse them."""

from typing import Annotated, TypeAlias

from msgspec import Meta

from p2pledger.primitives.codec import Record
from p2pledger.records.wire.enrolment_wire import DetailedEntry

SAMPLE_MAX = 10
"""How many known patients a gateway reads from a FHIR server that has a new address."""


class SignIn(Record, frozen=True):
    """An identity provider, and the claim of its tokens that names a member of staff."""

    issuer: str
    subject_claim: str

    def __str__(self) -> str:
        return f"the claim {self.subject_claim!r} of {self.issuer}"


class CheckNaming(Record, frozen=True, tag=340):
    """Compare a gateway's settings with the recorded ones, and record those that are new. Reply: NamingReply."""

    sign_in: SignIn
    system: str
    """The identifier system of the gateway's patient ids."""
    upstream: str | None
    """The address of the FHIR server, or None in vault mode."""
    is_dry_run: bool = False
    sample: Annotated[tuple[tuple[str, DetailedEntry | None], ...], Meta(max_length=SAMPLE_MAX)] = ()
    """What the server has for each id in `NamingReply.wanted`."""


class NamingReply(Record, frozen=True, tag=340):
    """The settings are accepted if both fields are empty."""

    refusal: str = ""
    wanted: tuple[str, ...] = ()
    """The ids of the Patients to send with the next request, to show that the server is still the same."""


class GetKeyNames(Record, frozen=True, tag=341):
    """Ask from which names the keys of the person who has this account now are derived. Reply: KeyNames."""

    sign_in: SignIn
    subject: str


class KeyNames(Record, frozen=True, tag=341):
    """The issuer and the account name that a person had first."""

    issuer: str
    subject: str
    is_in_doubt: bool = False
    """Whether somebody else may have the account now."""


class AnnounceGateway(Record, frozen=True, tag=344):
    """Say at which base URL the gateway in front of a FHIR server can be asked for merges. Reply: NamingReply."""

    system: str
    """The identifier system of the server's patient ids."""
    base: str


NamingRequest: TypeAlias = CheckNaming | GetKeyNames | AnnounceGateway
NamingAnswer: TypeAlias = NamingReply | KeyNames
