"""Ask a FHIR terminology server for all codes of a value set (`ValueSet/$expand`), page by page."""

import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import trio

from p2pledger.custodian.terminology.release_files import Progress
from p2pledger.health.fhir.own_tables import is_cut_short
from p2pledger.health.fhir.resources import objects_in
from p2pledger.primitives.errors import InvalidInput, Unavailable
from p2pledger.primitives.json_text import read_json
from p2pledger.service.http.client import client, post
from p2pledger.service.http.errors import FHIR_JSON, Fault, RequestError
from p2pledger.service.http.outgoing import NO_SETTINGS, Outgoing

PAGE = 1_000
_AT_ONCE, _HAPI_TOO_MANY = 1_000_000, "HAPI-0831"
"""HAPI does not page a value set that is sent to it, but fails with this code if there are more than `count` codes."""
_TIMEOUT_S = 300.0
_NO_ANSWER = Fault(502, "transient", "no answer")
_UNKNOWN = re.compile(
    r"not[ -](be )?found|not (exist|find|known|loaded)|not-present|unknown|unable to find", re.IGNORECASE
)


class ExpansionFailed(InvalidInput):
    """The server refused an expansion, or gave only a part of it."""


class NotOnServer(ExpansionFailed):
    """The server seems to lack the system or concept. Its words are the only sign, so it may have failed otherwise."""


class Member(NamedTuple):
    """A code in an expansion."""

    code: str
    english: str
    names: list[str]
    """Its names in all languages."""


@dataclass(frozen=True, slots=True)
class TerminologyServer:
    """A server's base URL, and how it is reached. Its calls block."""

    url: str
    progress: Progress
    token: str = field(default="", repr=False)
    outgoing: Outgoing = NO_SETTINGS

    def expand(self, system: str, *condition: str) -> Iterator[Member]:
        """Yield a system's codes, or those that meet a condition (property, operator, value).

        Raise NotOnServer, ExpansionFailed, InvalidInput or Unavailable.
        """
        include: dict[str, Any] = {"system": system}
        if condition:
            include["filter"] = [dict(zip(("property", "op", "value"), condition, strict=True))]
        what, seen, offset, most = " ".join((system, *condition)), set[str](), 0, 0
        while True:
            expansion = self._page(include, offset, what)
            members, total = [*_members(expansion)], expansion.get("total")
            new = {one.code: one for one in members if one.code not in seen}
            seen.update(new)
            offset += len(members)
            yield from new.values()
            most = max(most, total if isinstance(total, int) else 0)
            self.progress(system, offset, max(most, offset))
            # Some servers give the size of a full page as the total, so only a short page is surely the last.
            is_all = isinstance(total, int) and len(seen) >= total and len(members) != PAGE
            if is_all or not new:
                break
        is_repeated = bool(members) and not new
        if is_cut_short(expansion) or is_repeated or len(seen) < most:
            raise ExpansionFailed(f"the server gave only the first {len(seen):,} codes of {what}")

    def _page(self, include: Mapping[str, Any], offset: int, what: str, count: int = PAGE) -> Mapping[str, Any]:
        value_set = {"resourceType": "ValueSet", "status": "active", "compose": {"include": [include]}}
        parameters = [
            {"name": "valueSet", "resource": value_set},
            {"name": "offset", "valueInteger": offset},
            {"name": "count", "valueInteger": count},
            {"name": "includeDesignations", "valueBoolean": True},
        ]
        status, body = trio.run(self._post, {"resourceType": "Parameters", "parameter": parameters})
        if status in (401, 403):
            raise InvalidInput(f"{self.url} answered {status}; pass a valid access token with --token-file")
        if status in (429, 502, 503, 504):
            raise Unavailable(f"{self.url} answered {status}; try again later")
        reply = read_json(body.decode(errors="replace"), f"a FHIR resource from {self.url} (status {status})")
        if status == 200 and isinstance(reply, dict) and isinstance(expansion := reply.get("expansion"), dict):
            return expansion
        parts = (one for one, element in objects_in(reply) if element in ("issue", "details"))
        said = " ".join(str(one[name]) for one in parts for name in ("code", "text", "diagnostics") if name in one)
        if _HAPI_TOO_MANY in said and count == PAGE:
            return self._page(include, offset, what, _AT_ONCE)
        failure = NotOnServer if offset == 0 and _UNKNOWN.search(said) else ExpansionFailed
        limits = " (HAPI's limits are maximumExpansionSize and preExpandValueSetsMaxCount)" * (_HAPI_TOO_MANY in said)
        raise failure(f"the server answered {status} for {what}: {said[:300]!r}{limits}")

    async def _post(self, resource: Mapping[str, Any]) -> tuple[int, bytes]:
        headers = {"Content-Type": FHIR_JSON, "Accept": FHIR_JSON}
        headers |= {"Authorization": f"Bearer {self.token}"} if self.token else {}
        url = f"{self.url.rstrip('/')}/ValueSet/$expand"
        try:
            async with client(_TIMEOUT_S, outgoing=self.outgoing) as http:
                return await post(http, url, headers, json.dumps(resource).encode(), _NO_ANSWER)
        except RequestError as error:
            if error.__cause__ is None:
                raise ExpansionFailed(f"{self.url} does not page its expansions, and this one is too large") from error
            raise Unavailable(f"{self.url} does not answer: {error.reason}") from error


def _members(expansion: Mapping[str, Any]) -> Iterator[Member]:
    for one, element in objects_in(expansion):
        if element == "contains" and isinstance(code := one.get("code"), str) and re.fullmatch(r"[\w-]+", code):
            others = [other for other, _ in objects_in(one.get("designation")) if isinstance(other.get("value"), str)]
            display = str(one.get("display") or "")
            english = [other["value"] for other in others if str(other.get("language")).startswith("en")]
            is_translated = any(other["value"] == display for other in others) and display not in english
            name = english[0] if english and is_translated else display
            yield Member(code, name, [display, *(other["value"] for other in others)])
