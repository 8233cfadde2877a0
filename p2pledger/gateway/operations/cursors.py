"""Describe a reader's position in the results of a search, and encrypt it into the link to the next page."""

from base64 import urlsafe_b64decode, urlsafe_b64encode
from dataclasses import dataclass

import msgspec
from nacl.exceptions import CryptoError
from nacl.secret import SecretBox

from p2pledger.service.http.errors import Fault, RequestError

CURSOR = "_page"
_WRONG_PAGE = Fault(400, "invalid", "This page link has expired or belongs to another user. Search again.")


class PageCursor(msgspec.Struct, frozen=True, array_like=True):
    """A search, and a reader's position in its results."""

    path: tuple[str, ...]
    """The path that was requested, such as `Observation` or `Patient/7/$everything`."""
    types: tuple[str, ...]
    patient: str | None
    """The patient's id, or None if the search names no patient."""
    parameters: tuple[tuple[str, str], ...]
    """The filters and `_sort`."""
    count: int
    """The page size; 0 asks only for the total."""
    subject: str
    """The reader who started the search."""
    ends_s: int
    start: int = 0
    order: bytes = b""
    """The fingerprint of the results when the first page was served."""
    includes: tuple[tuple[str, str], ...] = ()
    subset: tuple[tuple[str, str], ...] = ()
    directory: tuple[str, ...] = ()
    """The directory types that `$everything` includes."""
    included: tuple[bytes, ...] = ()
    """Short hashes of the directory records that earlier pages have included."""
    warnings: tuple[str, ...] = ()
    """The first page's warnings, which later pages repeat because they look only at their own records."""
    joins: tuple[tuple[str, str], ...] = ()
    """The parameters that look at other records."""
    has_total: bool = True
    """Whether the first page has told the total."""
    is_list: bool = False
    """Whether the request names no single patient."""
    must_be_whole: bool = False
    """Whether the client has asked for strict handling, and so prefers a refusal to a warning."""
    enough: int | None = None
    """How many results of one type are counted for the total."""
    is_cut: bool = False
    """Whether the remembered order has only the first results."""

    @property
    def self_parameters(self) -> tuple[tuple[str, str], ...]:
        """The parameters that were applied, for the `self` link."""
        used = (*self.parameters, *self.joins, *self.includes, *self.subset)
        if self.path[-1] == "$everything" and self.path[0] == "Patient" and self.patient is not None:
            since = (("_since", value.removeprefix("ge")) for name, value in self.parameters if name == "_lastUpdated")
            return (*since, *(one for one in self.parameters if one[0] != "_lastUpdated"), *self.subset)
        if self.patient is None:
            return used
        return (("_id" if self.path == ("Patient",) else "patient", self.patient), *used)

    def after(self) -> "PageCursor":
        """Return the cursor of the next page."""
        return msgspec.structs.replace(self, start=self.start + self.count)


@dataclass(frozen=True, slots=True)
class Cursors:
    """Encrypts cursors, so that links cannot be read or altered. All of an organisation's gateways share the key."""

    key: bytes

    def seal(self, cursor: PageCursor) -> str:
        return urlsafe_b64encode(SecretBox(self.key).encrypt(msgspec.json.encode(cursor))).decode()

    def open(self, text: str, subject: str, now_s: float) -> PageCursor:
        """Decrypt a cursor. Raises RequestError if it has expired or belongs to another reader."""
        try:
            cursor = msgspec.json.decode(SecretBox(self.key).decrypt(urlsafe_b64decode(text)), type=PageCursor)
        except (CryptoError, ValueError, msgspec.DecodeError) as error:
            raise RequestError(_WRONG_PAGE) from error
        if cursor.subject != subject or cursor.ends_s < now_s:
            raise RequestError(_WRONG_PAGE)
        return cursor
