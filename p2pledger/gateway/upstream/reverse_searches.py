"""Search for what refers to several records of a chart, without naming the patient to the server.

The references alone select a few records. Given the patient too, a database may try each reference on every record of
her chart, as HAPI's H2 does. Whatever this search does not settle beyond doubt is left to the one that names her.
"""

import re
from contextlib import suppress
from functools import partial

import trio

from p2pledger.gateway.upstream.client import Upstream, UpstreamResult
from p2pledger.http.errors import RequestError

_LOCAL_ID = re.compile(r"[\w.-]+")
_UNUSED_ID = "00000000-0000-4000-8000-000000000000"
_PROBE_S_MIN = 2.0
"""The short time limit of an emergency says nothing about the server."""


async def can_omit_patient(upstream: Upstream, kind: str, references: tuple[str, str], wait_s: float) -> bool:
    """Return whether the server evaluates this reference parameter without a patient. Probe it now and then."""
    (parameter, targets), known = references, upstream.searches_without_patient
    if upstream.traits.needs_patient or kind in upstream.traits.required_categories:
        return False

    async def probe() -> bool:
        page, works = partial(upstream.limited(0).exact_page, kind), False
        with trio.move_on_after(max(wait_s, _PROBE_S_MIN)), suppress(RequestError):
            # If the server ignored the parameter, it would send everybody's records. If it found nothing without a
            # patient, labels would be lost.
            nothing = await page([(parameter, f"{targets.partition('/')[0]}/{_UNUSED_ID}")])
            works = not (nothing.items or nothing.next_url or nothing.warnings) and bool((await page(())).items)
        known[kind, parameter] = works
        return works

    works = known.get((kind, parameter))
    return await upstream.probes.run((kind, parameter), probe) if works is None else works


async def own_referrers(
    upstream: Upstream, kind: str, references: tuple[str, str], patient: str
) -> UpstreamResult | None:
    """Return the patient's records with these references, or None if the search has to name her after all."""
    try:
        found = await upstream.find((kind,), [references])
    except RequestError:  # Like a warning, a failure could stem from another patient's record.
        return None
    own = [item for item in found.items if upstream.owners(item) == {patient}]
    others = [owners for item in found.items if (owners := upstream.owners(item)) != {patient}]
    are_foreign = all(one and patient not in one and all(map(_LOCAL_ID.fullmatch, one)) for one in others)
    # A Bundle's security labels count for all its records.
    if found.warnings or not are_foreign or (others and any("meta" in item.around for item in own)):
        return None
    return UpstreamResult(own)
