"""Describe the lasting traits of an upstream server: what it always lacks or always says, unlike a passing failure.

A failure hides the records that depend on it. A trait must not, or those records would be hidden for ever, so the
gateway works around it. The traits come from a product's profile and the settings in `[overlay.server]`.
`upstream_probe.py` finds them out, and docs/reference/upstream-servers.md explains each profile.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Annotated, Any, Literal, TypeAlias

import msgspec
from msgspec import Meta

from p2pledger.gateway.search.definitions import MHD_PARAMETERS, PARAMETERS
from p2pledger.primitives.errors import ConfigError

Profile: TypeAlias = Literal["generic", "epic", "oracle-health", "medplum", "azure", "google", "healthlake"]
_Code: TypeAlias = Annotated[str, Meta(min_length=1, max_length=1_024)]

USUAL_CATEGORIES: Mapping[str, tuple[str, ...]] = {
    "Observation": (
        *("activity", "exam", "imaging", "laboratory", "procedure", "social-history", "survey", "therapy"),
        *("vital-signs", "cognitive-status", "disability-status", "functional-status", "sdoh"),
    ),
    "Condition": ("problem-list-item", "encounter-diagnosis", "health-concern"),
    "CarePlan": ("assess-plan",),
    "DiagnosticReport": ("LAB", "RAD", "LP29684-5", "LP29708-2", "LP7839-6"),
    "DocumentReference": ("clinical-note",),
}
"""The categories that R4 and US Core define. They are tried if a server unexpectedly insists on a category."""


@dataclass(frozen=True, slots=True)
class ServerTraits:
    """The lasting traits of one server. `ServerSection` says what each means."""

    standing_notices: frozenset[str] = frozenset({"4119", "59022", "59204"})
    """By default Epic's: a general disclaimer, and two ways of saying that the client may not read a sub-type."""
    required_categories: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    missing_searches: frozenset[str] = frozenset()
    offset_limit: bool = False
    index_lag_s: float = 0.0
    page_size: int = 500
    needs_patient: bool = False
    """Whether searches are known to need a patient. This has no setting, because the gateway probes other servers."""

    def can_search(self, resource_type: str, parameter: str | None = None) -> bool:
        """Return False if the server is known not to search this type at all, or not by this parameter."""
        name = (parameter or "").partition(":")[0]
        if name in MHD_PARAMETERS.get(resource_type, ()):
            return False
        return self.missing_searches.isdisjoint({resource_type, f"{resource_type}.{name}"})


def _all_but(resource_type: str, *parameters: str) -> frozenset[str]:
    """Return the searches that are missing if a server has only these parameters for a type, and cannot sort it."""
    return frozenset(f"{resource_type}.{name}" for name in {*PARAMETERS[resource_type], "_sort"} - {*parameters})


PROFILES: Mapping[Profile, ServerTraits] = {
    "generic": ServerTraits(),
    "epic": ServerTraits(
        required_categories={
            "Observation": (
                *("laboratory", "vital-signs", "social-history", "core-characteristics", "functional-status"),
                *("survey", "exam", "imaging", "procedure", "therapy", "activity", "smartdata"),
            ),
            "CarePlan": ("38717003", "734163000", "736271009", "736353004", "738906000", "736378000"),
        },
        # Whether or not Epic has these searches, each would cost one request for every category.
        missing_searches=frozenset({"Observation.has-member", "Observation.derived-from", "Observation.focus"}),
        needs_patient=True,
    ),
    "oracle-health": ServerTraits(
        missing_searches=_all_but("Observation", "patient", "subject", "category", "code", "date", "_lastUpdated")
        | _all_but("DiagnosticReport", "_id", "patient", "category", "code", "date", "encounter")
        | {"Binary"},
        page_size=200,
        needs_patient=True,
    ),
    "medplum": ServerTraits(missing_searches=frozenset({"Binary"}), offset_limit=True),
    "azure": ServerTraits(),
    # Neither vendor states how long indexing takes, so the ten seconds are our own choice.
    "google": ServerTraits(index_lag_s=10.0),
    "healthlake": ServerTraits(index_lag_s=10.0, page_size=100),
}


class ServerSection(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """The lasting traits of the upstream server. `gateway check` probes the server and proposes these settings."""

    profile: Profile = "generic"
    """The product, whose [profile](upstream-servers.md#profiles) gives the defaults of the other settings.
    With `[overlay.google]` or `[overlay.aws]`, `generic` stands for `google` or `healthlake`.
    """
    standing_notices: tuple[_Code, ...] | None = None
    """Warnings that the server always gives, each by its detail code, or by its issue type if it has no code. Results
    with such a warning are shown, and labelled without the records that the server withholds. Any other warning that
    results are incomplete counts as a failure.
    """
    required_categories: dict[str, Annotated[tuple[_Code, ...], Meta(min_length=1)]] | None = None
    """The types that the server searches only by category, each with all categories that it uses. Each list item costs
    one request, and may join several categories with commas if the server understands that.
    """
    missing_searches: tuple[str, ...] | None = None
    """The searches that the server lacks: a type such as `Binary`, or a parameter such as `Observation.has-member` or
    `Observation._sort`. Within one chart, the gateway evaluates such a parameter itself.
    """
    offset_limit: bool | None = None
    """Whether the server stops paging at some offset unless the results are sorted by `_lastUpdated`."""
    index_lag_s: Annotated[float, Meta(ge=0, le=3600)] | None = None
    """How long a new or changed record may be missing from the server's searches."""
    page_size: Annotated[int, Meta(ge=20, le=1_000)] | None = None
    """How many results the gateway asks for on each page."""

    def traits(self) -> ServerTraits:
        """Return the profile's traits, with these settings in their place."""
        given: dict[str, Any] = {
            name: frozenset(value) if isinstance(value, tuple) else value
            for name, value in msgspec.structs.asdict(self).items()
            if name != "profile" and value is not None
        }
        return replace(PROFILES[self.profile], **given)

    def check(self) -> None:
        """Raise ConfigError for a type or a search parameter that FHIR R4 does not have."""
        for kind in self.required_categories or ():
            if "category" not in PARAMETERS.get(kind, ()):
                raise ConfigError(f"overlay.server.required_categories has {kind!r}, but that type has no category")
        for search in self.missing_searches or ():
            kind, dot, name = search.partition(".")
            if name == "patient":
                raise ConfigError(f"overlay.server.missing_searches has {search!r}, but the gateway needs that search")
            if (kind != "Binary" and kind not in PARAMETERS) or (
                dot and name not in (*PARAMETERS.get(kind, ()), "_sort")
            ):
                raise ConfigError(
                    f"overlay.server.missing_searches has {search!r}; name a type or one of its search parameters, "
                    "such as Binary or Observation.has-member"
                )
