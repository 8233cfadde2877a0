"""Read the arguments of an operation, from its URL and from the Parameters resource in the body of a POST."""

from starlette.requests import Request

from p2pledger.gateway.api.handlers import read_resource
from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.writes.stored import MALFORMED, parse_resource
from p2pledger.service.http.errors import RequestError

_BODY_BYTES_MAX = 64 * 1024


async def arguments_of(request: Request) -> list[tuple[str, str]]:
    """Return all arguments, written as they would be in a URL. Raises RequestError."""
    data = await read_resource(request, _BODY_BYTES_MAX) if request.method == "POST" else b""
    return [*request.query_params.multi_items(), *(_posted(data) if data else ())]


def _posted(data: bytes) -> list[tuple[str, str]]:
    found = []
    for one in values_at(parse_resource(data, "Parameters").resource, ["parameter"]):
        values = [value for name, value in one.items() if name.startswith("value")] if isinstance(one, dict) else []
        if len(values) != 1:
            raise RequestError(MALFORMED)
        for value in [*values_at(values[0], ["coding"])] or values:
            if isinstance(value, dict):
                token = "|".join(str(value[part]) for part in ("system", "code") if part in value)
                text = value.get("reference") or token
            else:
                text = str(value).lower() if isinstance(value, bool) else value
            if text in ("", None):
                raise RequestError(MALFORMED)
            found.append((str(one.get("name")), str(text)))
    return found
