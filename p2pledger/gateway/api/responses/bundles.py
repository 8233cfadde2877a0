"""Write Bundles around the exact bytes of released records."""

import json
from base64 import b64encode
from collections.abc import Mapping, Sequence
from uuid import uuid4

from starlette.responses import Response

from p2pledger.client.times import instant
from p2pledger.gateway.api.responses.reply import (
    NOTE_WARNINGS,
    NOTICE_HEADER,
    SENSITIVE_NOTICE,
    UNKNOWN_LABEL_WARNING,
    HttpReply,
    headers_of,
    tags_of,
    with_unknown_label,
)
from p2pledger.gateway.disclosure.gate import Released
from p2pledger.gateway.operation_outcomes import issues_of, outcome
from p2pledger.gateway.operations.search import ReleasedPage
from p2pledger.gateway.search.references import name_of
from p2pledger.gateway.search.subsets import subset
from p2pledger.gateway.urls import BaseUrls, url_below
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.service.http.errors import FHIR_JSON

_BY_CONSENT = {
    "system": "urn:p2pledger:gateway",
    "code": "by-consent",
    "display": "The patient's consent decides what is shown",
}
"""Every Bundle has this tag, so it does not reveal whether anything was left out."""
_LIST_NOTICE = {
    "system": "urn:p2pledger:gateway",
    "code": "hidden-left-out",
    "display": "This list may be incomplete. Patients and records that you may not see are left out, if there are any",
}
"""Every list has this tag and the header below, so they do not reveal whether anybody was left out."""
_LIST_HEADER = {"Hidden-Patients": "left-out-if-any"}
_MODES = {mode: json.dumps({"search": {"mode": mode}}).encode() for mode in ("match", "include", "outcome")}
_IGNORED = "Unknown search parameters were ignored, as you asked. The self link lists those that were used."


def page_reply(urls: BaseUrls, page: ReleasedPage) -> HttpReply:
    """Return a page of search results, or of one record's versions."""
    released, matches = page.released, [subset(one.item, page.subset) for one in page.released.matches]
    if page.is_history:
        entries = [_entry(urls, item, _as_version(item)) for item in matches]
    else:
        issues = [*issues_of([_IGNORED] if page.has_ignored else [], "not-supported"), *issues_of(released.warnings)]
        provenance = [one.provenance for one in released.matches if one.provenance and page.has_provenance]
        entries = [
            *(_entry(urls, item, _MODES["match"]) for item in matches),
            *([_entry(urls, outcome(issues), _MODES["outcome"])] if issues else []),
            *(
                _entry(urls, item, _MODES["include"])
                for item in (*provenance, *(one.item for one in released.included))
            ),
        ]
    links = [("self", page.own_url), ("next", page.next_url), ("previous", page.previous_url)]
    # A history has no place for an OperationOutcome among its entries.
    notices = [_BY_CONSENT | {"code": "incomplete", "display": one} for one in released.warnings if page.is_history]
    head = {
        "resourceType": "Bundle",
        "meta": {"tag": [_BY_CONSENT, *tags_of(released), *[_LIST_NOTICE] * page.is_list, *notices]},
        "type": "history" if page.is_history else "searchset",
        **({} if released.total is None else {"total": released.total}),
        "link": [{"relation": relation, "url": url} for relation, url in links if url],
    }
    text, headers = json.dumps(head).encode(), headers_of(released) | (_LIST_HEADER if page.is_list else {})
    return HttpReply(text[:-1] + b',"entry":[' + b",".join(entries) + b"]}" if entries else text, headers)


def composed_reply(urls: BaseUrls, released: Released, now_ms: int) -> HttpReply:
    """Return a document Bundle, whose first record is its Composition. Warnings follow the records."""
    warnings = [outcome(issues_of(released.warnings))] if released.warnings else []
    items = (*(one.item for one in released.matches), *warnings)
    entries = (
        b'{"fullUrl":%s,"resource":%s}' % (x.derived(_full_url, urls.base), urls.rewritten(x.data)) for x in items
    )
    head = {
        "resourceType": "Bundle",
        "meta": {"tag": [_BY_CONSENT, *tags_of(released)]},
        "identifier": {"system": "urn:p2pledger:document", "value": str(uuid4())},
        "type": "document",
        "timestamp": instant(now_ms),
    }
    return HttpReply(json.dumps(head).encode()[:-1] + b',"entry":[' + b",".join(entries) + b"]}", headers_of(released))


def batch_reply(replies: Sequence[Response]) -> HttpReply:
    """Return the batch-response that holds the responses to a batch's requests."""
    entries = b",".join(map(_batch_entry, replies))
    return HttpReply(b'{"resourceType":"Bundle","type":"batch-response","entry":[' + entries + b"]}")


def transaction_reply(results: Sequence[Mapping[str, str] | Response], outcomes: Mapping[int, object]) -> HttpReply:
    """Return a transaction-response, given the status, location and version of each write, and each read's response.

    `outcomes` has an OperationOutcome for some of the writes, by position.
    """
    entries = b",".join(
        _batch_entry(one)
        if isinstance(one, Response)
        else json.dumps({"response": {**one, "outcome": outcomes[place]} if place in outcomes else one}).encode()
        for place, one in enumerate(results)
    )
    return HttpReply(b'{"resourceType":"Bundle","type":"transaction-response","entry":[' + entries + b"]}")


def failed_read_reply(response: Response) -> HttpReply:
    """Return the error of one read as that of its whole transaction."""
    assert response.status_code >= 400, "an error has no records"
    headers = {name: response.headers[name] for name in ("retry-after", "www-authenticate") if name in response.headers}
    return HttpReply(bytes(response.body), headers, status=response.status_code)


def _entry(urls: BaseUrls, item: ExtractedResource, extra: bytes) -> bytes:
    """Return an entry that also has the members of the JSON object `extra`."""
    return b'{"fullUrl":%s,"resource":%s,%s' % (
        item.derived(_full_url, urls.base),
        urls.rewritten(item.data),
        extra[1:],
    )


def _as_version(item: ExtractedResource) -> bytes:
    return json.dumps({"request": {"method": "PUT", "url": name_of(item)}, "response": {"status": "200"}}).encode()


def _full_url(item: ExtractedResource, base: str) -> bytes:
    return json.dumps(url_below(base, (item.resource_type, str(item.resource.get("id"))))).encode()


def _batch_entry(answer: Response) -> bytes:
    """Return the response entry, with the resource or the OperationOutcome."""
    body, headers = bytes(answer.body), answer.headers
    fields: dict[str, object] = {"status": str(answer.status_code)}
    fields |= {name: headers[name] for name in ("location", "etag") if name in headers}
    media_type = headers.get("content-type", FHIR_JSON)
    if body and not media_type.startswith(FHIR_JSON):  # FHIR carries other content in a Binary.
        content = {"resourceType": "Binary", "contentType": media_type, "data": b64encode(body).decode()}
        body = json.dumps(content).encode()
    elif body and answer.status_code >= 400:
        fields["outcome"], body = json.loads(body), b""
    if NOTICE_HEADER in headers:  # An entry has no headers.
        issue = {"severity": "information", "code": "informational", "details": {"coding": [SENSITIVE_NOTICE]}}
        fields["outcome"] = {"resourceType": "OperationOutcome", "issue": [issue]}
    if headers.get("warning") == UNKNOWN_LABEL_WARNING:
        fields["outcome"] = with_unknown_label()
    if about_notes := [one for one in NOTE_WARNINGS if one in headers.get("warning", "")]:
        fields["outcome"] = {"resourceType": "OperationOutcome", "issue": issues_of(about_notes)}
    response = b'"response":' + json.dumps(fields).encode()
    return b"{" + (b'"resource":' + body + b"," if body else b"") + response + b"}"
