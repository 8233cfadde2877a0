"""Write the replies to other members' gateways. Records are encrypted to the key that the chain has for the access."""

from collections.abc import Sequence

from p2pledger.client.encryption import seal_to
from p2pledger.gateway.api.responses.reply import HttpReply
from p2pledger.gateway.disclosure.gate import Released
from p2pledger.gateway.operation_outcomes import issues_of, outcome
from p2pledger.gateway.operations.member_requests import Disclosure
from p2pledger.gateway.urls import BaseUrls
from p2pledger.http.federation_wire import (
    OCTETS,
    ChartOffer,
    ChartPage,
    Offer,
    PatientFound,
    RecordsPage,
    SealedPage,
)
from p2pledger.primitives.codec import encode


def message_reply(message: Offer | ChartOffer | PatientFound) -> HttpReply:
    """Return a message that has no records."""
    return HttpReply(encode(message), media_type=OCTETS)


def chart_page_reply(urls: BaseUrls, disclosure: Disclosure) -> HttpReply:
    """Return a page of records, with the list of all results and the directory records that the page refers to."""
    directory = tuple(urls.rewritten(one.item.data) for one in disclosure.released.included)
    warnings = (*disclosure.released.warnings, *disclosure.further_warnings)
    return _sealed(disclosure, ChartPage(_page(urls, disclosure.released, warnings), disclosure.listing, directory))


def records_page_reply(urls: BaseUrls, disclosure: Disclosure) -> HttpReply:
    """Return a page of records in the form of release 0.2.0."""
    return _sealed(disclosure, _page(urls, disclosure.released, disclosure.released.warnings))


def _page(urls: BaseUrls, released: Released, warnings: Sequence[str]) -> RecordsPage:
    items = [*(one.item for one in released.matches), *([outcome(issues_of(warnings))] if warnings else [])]
    return RecordsPage(tuple(urls.rewritten(item.data) for item in items), released.total or 0)


def _sealed(disclosure: Disclosure, page: RecordsPage | ChartPage) -> HttpReply:
    return HttpReply(encode(SealedPage(seal_to(disclosure.reader_key, encode(page)))), media_type=OCTETS)
