"""Name FHIR's media types, and choose the one in which a client is answered."""

import re
from collections.abc import Collection

from p2pledger.moved import names_of
from p2pledger.service.http.errors import FHIR_JSON

FHIR_XML = "application/fhir+xml"
_OLD_JSON, _OLD_XML = "application/json+fhir", "application/xml+fhir"
"""The media types of DSTU2, which many clients still send."""
_NAMED = {one: one for one in (FHIR_JSON, _OLD_JSON, FHIR_XML, _OLD_XML)} | {"application/json": FHIR_JSON}
_WILDCARDS = ("*/*", "application/*")
_GENERIC_XML = ("application/xml", "text/xml", "xml")
_QUALITY = re.compile(r";\s*q\s*=\s*([01]?\.\d+|[01])")


def bare(header: str) -> str:
    """Return a media type without its parameters. In a URL, an unescaped plus sign has become a space."""
    return header.partition(";")[0].strip().lower().replace(" ", "+")


def is_xml(header: str) -> bool:
    """Return whether a media type stands for a resource in XML."""
    return bare(header) in (FHIR_XML, _OLD_XML, *_GENERIC_XML)


def negotiate(accepted: str, sent: str = "", others: Collection[str] = ()) -> str | None:
    """Return the media type for the resource in a response, or None if the client accepts none.

    `accepted` is the value of `_format` or `Accept`, `sent` the request's own media type, and `others` has the further
    formats of the route. JSON wins a tie. Browsers prefer plain XML to the wildcard, and get JSON.
    """
    qualities = {bare(part): _quality(part) for part in accepted.split(",")}
    qualities = {name: quality for name, quality in qualities.items() if quality > 0}
    if qualities and qualities.keys() <= {*_WILDCARDS}:
        return FHIR_XML if is_xml(sent) else FHIR_JSON
    if named := [name for name in _NAMED if name in qualities]:
        return _NAMED[max(named, key=lambda name: (qualities[name], not is_xml(name), name != _OLD_JSON))]
    if not qualities.keys().isdisjoint({"json", *_WILDCARDS, *others}):
        return FHIR_JSON
    if not qualities.keys().isdisjoint(_GENERIC_XML):
        return FHIR_XML
    return FHIR_JSON if "*/*" in others else None


def accepts_gzip(header: str) -> bool:
    """Return whether an `Accept-Encoding` header names gzip."""
    return any(bare(part) == "gzip" and _quality(part) > 0 for part in header.split(","))


def _quality(part: str) -> float:
    found = _QUALITY.search(part)
    return 1.0 if found is None else float(found[1])


__getattr__ = names_of(__name__)
