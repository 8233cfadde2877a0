"""Files pass through JSON unchanged, however the text is written and wherever it is cut."""

import json
from base64 import b64encode, encodebytes
from random import Random

import pytest

from p2pledger.gateway.files import large_json
from p2pledger.gateway.files.content import CHUNK_BYTES, FileContent, FileSpace, FileTooLarge, Scratch
from p2pledger.gateway.files.large_json import FileSplitter, TextWithFiles, new_token
from p2pledger.primitives.errors import InvalidInput

FILE = Random(1).randbytes(100)
PLAIN = b64encode(FILE)
SPELLINGS = {
    "plain": PLAIN,
    "without padding": PLAIN.rstrip(b"="),
    "in lines": encodebytes(FILE).replace(b"\n", rb"\r\n"),
    "escaped": PLAIN.replace(b"/", rb"\/").replace(b"+", rb"\u002B").replace(b"=", rb"\u003d"),
}


def split(text, step):
    splitter = FileSplitter(Scratch(FileSpace()))
    for start in range(0, len(text), step):
        splitter.feed(text[start : start + step])
    return json.loads(b"".join(TextWithFiles(bytes(splitter.rest), splitter.files).chunks())), len(splitter.files)


@pytest.fixture(autouse=True)
def short_files_count_as_long(monkeypatch):
    monkeypatch.setattr(large_json, "_SHORT_MAX", 40)


@pytest.mark.parametrize("spelling", SPELLINGS.values(), ids=SPELLINGS)
def test_long_values_are_taken_out_and_put_back(spelling):
    others = {"short": {"data": '1 2 "3"'}, "text": f'"data":"{"x" * 50}"'}
    text = b'[{"data" : "%s"},%s,{"data":"%s"}]' % (spelling, json.dumps(others).encode(), spelling)
    for step in (1, 2, 3, 5, 7, 64, len(text)):
        assert split(text, step) == ([{"data": PLAIN.decode()}, others, {"data": PLAIN.decode()}], 2)


@pytest.mark.parametrize(
    "value", [PLAIN + b"AAAA", b"!" + PLAIN, PLAIN[:-3], PLAIN[:-4] + rb"\"", PLAIN[:-4] + rb"\u00e9"]
)
def test_what_is_not_base64_is_refused(value):
    for step in (1, 4, 1000):
        with pytest.raises(InvalidInput, match="not base64"):
            split(b'{"data":"%s"}' % value, step)


def test_a_large_file_is_encrypted_on_disk_and_counts_against_one_limit(tmp_path):
    data, token, scratch = b"secret " * CHUNK_BYTES, new_token(), Scratch(FileSpace(tmp_path, 8 * CHUNK_BYTES))
    text = TextWithFiles(token.encode(), {token: FileContent(scratch, data + b"!")})
    assert (b"".join(text.chunks()), text.size) == (b64encode(data + b"!"), len(b64encode(data + b"!")))
    scratch._spool._file.seek(0)
    assert b"secret" not in scratch._spool._file.read() and not any(tmp_path.iterdir())
    with pytest.raises(FileTooLarge):
        FileContent(scratch, bytes(CHUNK_BYTES))
