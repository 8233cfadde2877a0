"""The recorded chains of released protocol versions are never recorded again: that would hide a changed result."""

import hashlib
from pathlib import Path

import pytest

RECORDINGS = {
    "one.xz": "f7dceb78b6162aef769a12c5fee54e7211a881b49cb8d5e2e04273e5f0cd4326",  # by release 0.1.0 (199cfdd)
    "two.xz": "e5869b6e9b3c58f9785c7e2583e0ff0db816f521c2255ea921ea6fbb3bf80370",  # by release 0.2.0 (16bba46)
    "three.xz": "ca51b56c936aaef5ab404b24a8312d8a5bedfd79e3b0b4d41579f3c55b09bb45",  # by release 0.3.0 (7b31eeec)
    "four.xz": "75c5992c03a821c1dc9e750a74ef9c2cfc597f1268c913846b0ad4f7b11326a9",  # for release 0.4.0 (96763c2d)
}


@pytest.mark.parametrize(("name", "digest"), RECORDINGS.items(), ids=list(RECORDINGS))
def test_a_recording_is_the_one_that_its_release_made(name, digest):
    assert hashlib.sha256(Path(__file__).with_name(name).read_bytes()).hexdigest() == digest
