"""Reports about key shares, their proofs and their state value keep their encodings."""

import json

from tests.releases.vectors.generate_share_reports import PATH, vectors


def test_the_vectors_are_unchanged() -> None:
    assert json.loads(PATH.read_text()) == vectors()
