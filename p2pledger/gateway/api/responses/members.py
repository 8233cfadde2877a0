"""Write the replies to other members' gateways. Records are encrypted to the reader's key."""

from collections.abc import Sequence
from itertools import chain
from secrets import token_bytes

from p2pledger.client.encryption import seal_to
from p2pledger.gateway.api.responses.files import binary_text
from p2pledger.gateway.api.responses.reply import HttpReply
from p2pledger.gateway.disclosure.gate import Released
from p2pledger.gateway.disclosure.grants import GrantedRecord
from p2pledger.gateway.federation.files import FileHead, content_frames, content_frames_size, frame
from p2pledger.gateway.files.content import IN_MEMORY_MAX
from p2pledger.gateway.operation_outcomes import issues_of, outcome
from p2pledger.gateway.operations.member_requests import Disclosure
from p2pledger.gateway.urls import BaseUrls
from p2pledger.primitives.codec import encode
from p2pledger.primitives.ids import Bytes32
from p2pledger.service.http.federation_wire import (
    OCTETS,
    ChartOffer,
    ChartPage,
    ListedPage,
    Offer,
    PatientFound,
    RecordsPage,
    SealedPage,
)


def message_reply(message: Offer | ChartOffer | PatientFound) -> HttpReply:
    """Return a message that has no records."""
    return HttpReply(encode(message), media_type=OCTETS)


def listed_page_reply(urls: BaseUrls, disclosure: Disclosure) -> HttpReply:
    """Return a page of records, with the list of results and the directory records that the page refers to."""
    chart, duplicates = _chart_page(urls, disclosure), disclosure.duplicates
    return _sealed(disclosure, ListedPage(chart, disclosure.is_cut, duplicates, disclosure.has_closed_duplicate))


def chart_page_reply(urls: BaseUrls, disclosure: Disclosure) -> HttpReply:
    """Return the same in the form for browsers, and for releases 0.3.0 and 0.4.0."""
    return _sealed(disclosure, _chart_page(urls, disclosure))


def _chart_page(urls: BaseUrls, disclosure: Disclosure) -> ChartPage:
    directory = tuple(urls.rewritten(one.item.data) for one in disclosure.released.included)
    warnings = (*disclosure.released.warnings, *disclosure.further_warnings)
    return ChartPage(_page(urls, disclosure.released, warnings), disclosure.listing, directory)


def records_page_reply(urls: BaseUrls, disclosure: Disclosure) -> HttpReply:
    """Return a page of records in the form of release 0.2.0."""
    return _sealed(disclosure, _page(urls, disclosure.released, disclosure.released.warnings))


def file_reply(urls: BaseUrls, answer: ChartOffer | Disclosure) -> HttpReply:
    """Return an offer or a file in frames (`federation/files.py`)."""
    if isinstance(answer, ChartOffer):
        return HttpReply(frame(encode(answer)), media_type=OCTETS)
    key, record = Bytes32(token_bytes(32)), next(iter(answer.released.matches), None)
    file = None if record is None else record.file
    content = None if file is None else file.content
    head = FileHead(
        None if record is None else urls.rewritten(binary_text(record, with_data=False).text),
        None if content is None else content.size,
        file is not None and file.is_too_large,
        key,
    )
    first = frame(encode(SealedPage(seal_to(answer.reader_key, encode(head)))))
    if content is None:
        return HttpReply(first, media_type=OCTETS)
    headers = {"Content-Type": OCTETS, "Content-Length": str(len(first) + content_frames_size(content))}
    return HttpReply(b"", headers, OCTETS, stream=chain([first], content_frames(key, content)))


def _text(record: GrantedRecord) -> bytes:
    """Return a record as a page has it. A large file is left without its data."""
    if record.file is None:
        return record.item.data
    is_small = record.file.content is not None and record.file.content.size <= IN_MEMORY_MAX
    return b"".join(binary_text(record, with_data=is_small).chunks())


def _page(urls: BaseUrls, released: Released, warnings: Sequence[str]) -> RecordsPage:
    items = [*map(_text, released.matches), *([outcome(issues_of(warnings)).data] if warnings else [])]
    return RecordsPage(tuple(map(urls.rewritten, items)), released.total or 0)


def _sealed(disclosure: Disclosure, page: RecordsPage | ChartPage | ListedPage) -> HttpReply:
    return HttpReply(encode(SealedPage(seal_to(disclosure.reader_key, encode(page)))), media_type=OCTETS)
