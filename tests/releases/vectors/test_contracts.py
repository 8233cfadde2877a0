"""Programs of language version 2, their steps, their rows and grants to readers keep their encodings."""

import json

from tests.releases.vectors.generate_contracts import PATH, vectors


def test_the_vectors_are_unchanged() -> None:
    assert json.loads(PATH.read_text()) == vectors()
