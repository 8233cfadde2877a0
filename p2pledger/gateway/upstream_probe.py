"""Find out the lasting traits of the upstream server for `gateway check`, and propose the settings for them.

The probe only reads, and keeps nothing of the records that it gets. How long indexing takes cannot be seen without
writing, so that trait comes from the product's profile.
"""

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any
from urllib.parse import urlsplit

import httpx2
from msgspec import structs

from p2pledger.gateway.errors import NOT_FOUND
from p2pledger.gateway.labels.referrers import REFERRERS
from p2pledger.gateway.r4 import OVERLAY
from p2pledger.gateway.search.definitions import PARAMETERS, patient_filter, values_at
from p2pledger.gateway.upstream.client import FORBIDDEN_UPSTREAM, SEARCH_REFUSED, ResultPage, Upstream, Withheld
from p2pledger.gateway.upstream.traits import USUAL_CATEGORIES, Profile, ServerSection
from p2pledger.service.http.errors import RequestError

_NOBODY = "p2pledger-check"
_PRODUCTS: Mapping[Profile, str] = {
    "healthlake": r"healthlake",
    "google": r"healthcare\.googleapis\.com|google cloud healthcare",
    "azure": r"azurehealthcareapis\.com|azure (healthcare api|health data|api for fhir)",
    "medplum": r"medplum",
    "oracle-health": r"\bcerner\b|oracle health",
    "epic": r"\bepic\b",
}
"""How each product names itself in its host name or its CapabilityStatement."""
_SELF_DESCRIPTIONS = (["software", "name"], ["publisher"], ["name"], ["implementation", "description"])
_PASSING = frozenset({"timeout", "transient", "throttled", "exception", "too-costly"})
"""Issue types that report a failure, however often they come."""
_CODE = re.compile(r"[\w.:-]{1,64}")
_FAR_OFFSET = "1000000"


@dataclass(frozen=True, slots=True)
class ProbeReport:
    """What the probe has found."""

    findings: Sequence[str]
    proposed: ServerSection | None
    """The settings that cover the findings, or None if the present ones do."""

    @property
    def proposed_toml(self) -> str:
        """The proposed settings as a table of `gateway.toml`."""
        values = {} if self.proposed is None else structs.asdict(self.proposed)
        categories = values.pop("required_categories", None) or {}
        values |= {f"required_categories.{kind}": codes for kind, codes in categories.items()}
        lines = (f"{name} = {json.dumps(value)}" for name, value in values.items() if value is not None)
        return "\n".join(["[overlay.server]", *lines])


async def probe(upstream: Upstream, settings: ServerSection, test_patient: str) -> ProbeReport:
    """Probe the server with the chart of a test patient. Raises RequestError if the server fails."""
    statement, findings = await upstream.capabilities(), list[str]()
    product = _product(upstream.base, statement)
    proposed = settings
    if product is not None and settings.profile == "generic":
        proposed = structs.replace(settings, profile=product)
        findings.append(f"is a product with a profile: {product}")
    expected = proposed.traits()
    found = _Probe(replace(upstream, traits=replace(expected, page_size=1)), test_patient or _NOBODY)
    offered = OVERLAY.in_front_of(statement)
    await found.run(offered.chart_types)
    findings += found.describe()
    if not test_patient:
        findings.append("was probed with a made-up patient; set overlay.test_patient, or traits may be missed")
    if "transaction" not in offered.bundles:
        findings.append("has no transactions, so the gateway offers only batches")
    if expected.index_lag_s:
        findings.append(
            f"indexes later than it stores; the gateway allows {expected.index_lag_s:g} s for that"
            + (", which is a guess: measure it, and set index_lag_s" if settings.index_lag_s is None else "")
        )
    proposed = found.covered_by(proposed)
    return ProbeReport(findings, None if proposed == settings else proposed)


def _product(base: str, statement: Mapping[str, Any]) -> Profile | None:
    names = [urlsplit(base).hostname, *(one for path in _SELF_DESCRIPTIONS for one in values_at(statement, path))]
    text = " ".join(map(str, names)).lower()
    return next((product for product, pattern in _PRODUCTS.items() if re.search(pattern, text)), None)


@dataclass(slots=True)
class _Probe:
    upstream: Upstream
    patient: str
    notices: set[str] = field(default_factory=set)
    withheld: set[str] = field(default_factory=set)
    """The types and categories for which the server gives a notice."""
    categories: dict[str, tuple[str, ...]] = field(default_factory=dict)
    missing: set[str] = field(default_factory=set)
    lists_patients: bool = True
    limits_offset: bool = False

    async def run(self, chart_types: Sequence[str]) -> None:
        for kind in chart_types:
            await self._probe_type(kind)
        try:
            await self._page("Binary", [("_id", _NOBODY), ("_summary", "true")])
        except RequestError as failure:  # Servers without this search answer with all sorts of statuses.
            if failure.fault.status in (429, 503) or isinstance(failure.__cause__, httpx2.HTTPError | OSError):
                raise
            self.missing.add("Binary")
        self.lists_patients = await self._search("Patient") is not None
        own = patient_filter("Patient", self.patient)
        if await self._search("Patient", own, ("_offset", "1")) is not None:
            self.limits_offset = await self._search("Patient", own, ("_offset", _FAR_OFFSET)) is None

    async def _probe_type(self, kind: str) -> None:
        filters = [patient_filter(kind, self.patient)]
        page = await self._search(kind, *filters)
        if page is None and "category" in PARAMETERS[kind]:
            pages = await self._by_category(kind)
            if pages:
                category = max(pages, key=lambda one: len(pages[one].items))
                page, filters = pages[category], [*filters, ("category", category)]
        if page is None:
            return  # The check of a whole chart reports this.
        for item in page.items[:1]:
            if await self._search(kind, ("_id", str(item.resource.get("id")))) is None:
                self.missing.add(f"{kind}._id")
        if kind == "Observation" and await self._search(kind, *filters, ("_sort", "-date")) is None:
            self.missing.add("Observation._sort")  # The patient summary needs it.
        targets = {name: target for target, referrers in REFERRERS.items() for name in referrers.get(kind, ())}
        for name, target in targets.items():
            referring = await self._search(kind, *filters, (name, f"{target}/{_NOBODY}"))
            if referring is None or referring.items:  # Nothing refers to that id, so the parameter was ignored.
                self.missing.add(f"{kind}.{name}")

    async def _by_category(self, kind: str) -> dict[str, ResultPage]:
        """Search each known category, note those that the server accepts, and return their first pages."""
        known = self.upstream.traits.required_categories.get(kind) or USUAL_CATEGORIES.get(kind, ())
        pages, accepted = dict[str, ResultPage](), list[str]()
        for category in known:
            try:
                pages[category] = await self._page(kind, [patient_filter(kind, self.patient), ("category", category)])
            except Withheld:
                self.withheld.add(f"{kind} in the category {category}")
            except RequestError as failure:
                _raise_unless_refusal(failure)
                continue
            accepted.append(category)
        if pages:
            self.categories[kind] = tuple(accepted)
        return pages

    async def _search(self, kind: str, *parameters: tuple[str, str]) -> ResultPage | None:
        """Return a search's first page, or None if the server refuses it."""
        try:
            return await self._page(kind, parameters)
        except RequestError as failure:
            _raise_unless_refusal(failure)
            return None

    async def _page(self, kind: str, parameters: Sequence[tuple[str, str]]) -> ResultPage:
        page = await self.upstream.exact_page(kind, parameters)
        if parameters and all(name in ("category", patient_filter(kind, "")[0]) for name, _ in parameters):
            # A warning on any other search may be about its parameters.
            lasting = (one for one in page.notices if not one.is_error and one.issue_type not in _PASSING)
            codes = {code for one in lasting for code in one.codes[:1] if _CODE.fullmatch(code)}
            self.notices |= codes
            self.withheld |= {f"{kind} ({', '.join(sorted(codes))})"} if codes else set()
        return page

    def describe(self) -> Iterator[str]:
        if self.withheld:
            yield (
                f"warns that it may withhold records: {'; '.join(sorted(self.withheld))}. A record that the gateway "
                "cannot see passes on no labels, so let the gateway read all that the server has"
            )
        for kind, categories in self.categories.items():
            yield f"searches {kind} only by category; check that it uses none but {', '.join(categories)}"
        if self.missing:
            yield f"lacks these searches: {', '.join(sorted(self.missing))}"
        if self.limits_offset:
            yield "limits the offset of a page"
        if not self.lists_patients:
            yield "does not list all patients; give 'gateway enrol' --ids or --group, and export Groups only"

    def covered_by(self, settings: ServerSection) -> ServerSection:
        """Return the settings with what they lack for these findings."""
        traits = settings.traits()
        changes = dict[str, Any]()
        # Accepting a notice is the hospital's decision, so it is proposed even if the default covers it.
        if not self.notices <= {*(settings.standing_notices or ())}:
            changes["standing_notices"] = tuple(sorted(traits.standing_notices | self.notices))
        if (categories := {**traits.required_categories, **self.categories}) != traits.required_categories:
            changes["required_categories"] = categories
        if not self.missing <= traits.missing_searches:
            changes["missing_searches"] = tuple(sorted(traits.missing_searches | self.missing))
        if self.limits_offset and not traits.offset_limit:
            changes["offset_limit"] = True
        return structs.replace(settings, **changes)


def _raise_unless_refusal(failure: RequestError) -> None:
    if failure.fault not in (SEARCH_REFUSED, FORBIDDEN_UPSTREAM, NOT_FOUND):
        raise failure
