"""The bytes that the pages' TypeScript is held to are those that Python makes today."""

import json

from tests.releases.vectors.generate_pages import PATH, vectors


def test_what_pages_compute_has_not_changed() -> None:
    """But for the sealed record, whose nonce is new each time."""
    kept, made = json.loads(PATH.read_text()), vectors()
    assert {**kept, "record": None} == {**made, "record": None}
