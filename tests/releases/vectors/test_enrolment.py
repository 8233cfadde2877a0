"""The enrolment operations keep their encodings and their effects on the state."""

import json

from p2pledger.health.protocol_versions import three, two
from tests.releases.vectors.generate_enrolment import PATH, vectors


def test_the_vectors_are_unchanged() -> None:
    assert json.loads(PATH.read_text()) == vectors()


def test_every_enrolment_operation_has_a_vector_that_succeeds() -> None:
    added = {
        kind.__name__ for kind in three.CONTRACTS.keys() - two.CONTRACTS.keys() if ".enrolment." in kind.__module__
    }
    kept = json.loads(PATH.read_text())
    assert len(added) == 12 and added <= {step["kind"] for step in kept}
    assert {step["code"] for step in kept} == {0}
