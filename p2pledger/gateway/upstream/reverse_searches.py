"""Search for what refers to several records of a chart, without naming the patient to the server.

The references alone select a few records. Given the patient too, a database may try each reference on every record of
her chart, as HAPI's H2 does. Whatever this search does not settle beyond doubt is left to the one that names her.
"""

from contextlib import suppress
from dataclasses import dataclass

import trio

from p2pledger.gateway.search.definitions import PARAMETERS, patient_filter
from p2pledger.gateway.search.references import targets_in
from p2pledger.gateway.upstream.client import Upstream, UpstreamResult
from p2pledger.service.http.errors import RequestError

_UNUSED_ID = "00000000-0000-4000-8000-000000000000"
_SAMPLE = 20
"""About so many of a chart's records are examined for a reference that can serve as a control."""
_PROBE_S_MIN = 2.0
"""The short time limit of an emergency says nothing about the server."""


@dataclass(frozen=True, slots=True)
class ReverseSearch:
    """A search for one patient's records of a type, by a reference parameter."""

    upstream: Upstream
    kind: str
    parameter: str
    patient: str

    async def find(self, targets: str, probe_s: float) -> UpstreamResult | None:
        """Return at least her records that refer to these targets, or None if the search has to name her after all.

        A server may silently leave a chart out of searches that name no patient, and labels would be lost. So each
        search also asks for a control: a target that one of her records is known to refer to.
        """
        upstream = self.upstream
        if upstream.traits.needs_patient or self.kind in upstream.traits.required_categories:
            return None
        try:
            if (control := await self._control()) is None or not await self._is_understood(control, probe_s):
                return None
            found = await upstream.find((self.kind,), [(self.parameter, f"{targets},{control}")])
        except RequestError:  # Like a warning, a failure could stem from another patient's record.
            return None
        # Only the server knows whether another Patient is merged into her. A Bundle's labels may be the control's.
        are_own = all(upstream.owners(one) == {self.patient} and "meta" not in one.around for one in found.items)
        return found if found.items and are_own and not found.warnings else None

    async def _control(self) -> str | None:
        """Return a target that one of her first records refers to by this parameter. Raises RequestError."""
        upstream, key = self.upstream, (self.patient, self.kind)
        if (controls := upstream.controls.get(key)) is None:
            page = await upstream.limited(_SAMPLE).exact_page(self.kind, [patient_filter(self.kind, self.patient)])
            controls = upstream.controls[key] = {
                name: "/".join(target)
                for name, parameter in PARAMETERS[self.kind].items()
                for item in (page.items if parameter.kind == "reference" else ())
                for target in targets_in(item, parameter, upstream.base)
            }
        return controls.get(self.parameter)

    async def _is_understood(self, control: str, probe_s: float) -> bool:
        """Return whether the server evaluates the parameter alone. One that ignores it sends everybody's records."""
        known, key = self.upstream.searches_without_patient, (self.kind, self.parameter)
        if (works := known.get(key)) is None:
            works, unused = False, f"{control.partition('/')[0]}/{_UNUSED_ID}"
            with trio.move_on_after(max(probe_s, _PROBE_S_MIN)), suppress(RequestError):
                page = await self.upstream.limited(0).exact_page(self.kind, [(self.parameter, unused)])
                works = not (page.items or page.next_url or page.warnings)
            known[key] = works
        return works
