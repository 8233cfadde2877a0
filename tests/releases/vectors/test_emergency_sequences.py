"""An opening in a machine's own sequence, and its state value, keep their encodings."""

import json

from tests.releases.vectors.generate_emergency_sequences import PATH, vectors


def test_the_vectors_are_unchanged() -> None:
    assert json.loads(PATH.read_text()) == vectors()
