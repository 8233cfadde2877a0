"""Files as people, Windows and spreadsheets save them say the same text."""

import gzip

import pytest

from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.text import text_of

TEXT = '{"name": "Zürich",\r\n "note": "老"}\n'


@pytest.mark.parametrize(
    "encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32", "utf-32-le", "utf-32-be"]
)
def test_every_unicode_encoding_packed_or_not(encoding: str) -> None:
    data = TEXT.encode(encoding)
    assert text_of(data, "card.json", 1000) == TEXT
    assert text_of(gzip.compress(data), "card.json.gz", 1000) == TEXT
    assert text_of(gzip.compress(data[:8]) + gzip.compress(data[8:]), "card.json.gz", 1000) == TEXT


def test_an_empty_file_is_an_empty_text() -> None:
    assert text_of(b"", "config.toml", 10) == ""


@pytest.mark.parametrize(
    ("data", "said"),
    [
        (TEXT.encode()[:-4] + b"\xfc\n", "a.json, line 2: not text in UTF-8; save the file as UTF-8"),
        (b"\xef\xbb\xbf\n\n\xfc", "line 3: not text in UTF-8"),
        ("a\nb\n".encode("utf-16") + b"\x00\xd8", "line 3: not text in UTF-16-LE"),
        (b"PK\x03\x04...", "a.json is a ZIP archive"),
        (gzip.compress(b"%PDF-1.7", mtime=0), "a.json is a PDF"),
        (gzip.compress(b"x" * 1001, mtime=0), "longer than 1000 bytes when unpacked"),
        (gzip.compress(TEXT.encode(), mtime=0)[:-9], "damaged or truncated"),
        (gzip.compress(TEXT.encode(), mtime=0)[:-8] + b"12345678", "damaged or truncated"),
        (b"\x1f\x8bnothing", "damaged or truncated"),
    ],
)
def test_what_is_no_text_is_named(data: bytes, said: str) -> None:
    with pytest.raises(InvalidInput, match=said):
        text_of(data, "a.json", 1000)
