"""What all mocks share: taking a request apart, asking the server behind, and paging its results again."""

import json
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field, replace
from urllib.parse import parse_qsl, urlencode, urlsplit

from tests.privacy.harness.web import Request, Response

CONTROLS = ("_count", "_sort", "_summary", "_offset")
"""The parameters that shape a result, and are no criteria."""


class Refusal(Exception):
    """Ends a search with status 400."""

    def __init__(self, text, issue_type="invalid", details=None):
        self.issue = {"severity": "error", "code": issue_type, "details": {"text": text, **(details or {})}}


@dataclass
class Search:
    """A search of one type, without the mock's own paging parameter."""

    type: str
    parameters: list[tuple[str, str]]
    headers: dict[str, str]
    start: int
    issues: list[dict] = field(default_factory=list)
    """The warnings that go into the result."""

    @property
    def criteria(self):
        return {name for name, _ in self.parameters if name not in CONTROLS}

    def get(self, name, default=None):
        return dict(self.parameters).get(name, default)


class Layer:
    """Answers as the server behind it does. A vendor's mock overrides the steps in which that vendor differs."""

    page_parameter = "_page"
    page_max = 1_000

    def __init__(self, base: str, behind: Callable[[Request], Awaitable[Response]]):
        self.base, self.behind = base, behind
        self.asked: list[str] = []

    def admit(self, search):
        """Raise Refusal for a search that the vendor refuses, or change it into what the vendor searches for."""

    def indexed(self, search, resources):
        """Return those of the matching resources that the vendor's index finds."""
        return resources

    def page_size(self, search):
        return min(int(search.get("_count", 20)), self.page_max)

    async def transact(self, request):
        return await self.behind(request)

    async def answer(self, request):
        self.asked.append(request.target)
        path, _, query = request.target.removeprefix(urlsplit(self.base).path).partition("?")
        parts, pairs = [one for one in path.split("/") if one], parse_qsl(query)
        if request.method == "POST" and not parts:
            return await self.transact(request)
        if request.method != "GET" or len(parts) != 1 or parts == ["metadata"]:
            return await self.behind(request)
        own = [pair for pair in pairs if pair[0] != self.page_parameter]
        search = Search(parts[0], [*own], dict(request.headers), int(dict(pairs).get(self.page_parameter, 0)))
        try:
            self.admit(search)
        except Refusal as refusal:
            return Response.of({"resourceType": "OperationOutcome", "issue": [refusal.issue]}, 400)
        return await self._page(request, search, own)

    async def _page(self, request, search, sent):
        resources, passed = [], [pair for pair in search.parameters if pair[0] not in ("_count", "_offset")]
        url = f"{self.base}/{search.type}?{urlencode([*passed, ('_count', '100000')])}"
        while url:
            response = await self.behind(replace(request, target=urlsplit(url)._replace(scheme="", netloc="").geturl()))
            if response.status != 200:
                return response
            bundle = json.loads(response.body)
            for resource in (one["resource"] for one in bundle.get("entry", ())):
                is_outcome = resource["resourceType"] == "OperationOutcome"
                (search.issues if is_outcome else resources).extend(resource["issue"] if is_outcome else [resource])
            url = next((one["url"] for one in bundle.get("link", ()) if one["relation"] == "next"), None)
        resources, end = self.indexed(search, resources), search.start + self.page_size(search)
        entries = [
            {"fullUrl": f"{self.base}/{one['resourceType']}/{one['id']}", "resource": one}
            for one in resources[search.start : end]
        ]
        if search.issues:
            outcome = {"resourceType": "OperationOutcome", "issue": search.issues}
            entries.append({"resource": outcome, "search": {"mode": "outcome"}})
        following = f"{self.base}/{search.type}?{urlencode([*sent, (self.page_parameter, end)])}"
        links = {"link": [{"relation": "next", "url": following}]} if end < len(resources) else {}
        head = {"resourceType": "Bundle", "type": "searchset", "total": len(resources), **links}
        return Response.of(head | {"entry": entries} if entries else head)
