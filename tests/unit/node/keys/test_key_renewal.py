"""A consensus key is erased only if the chain's rules would let a new one take its place."""

from types import SimpleNamespace

import pytest

from p2pledger.node.keys.key_renewal import _check_rules
from p2pledger.primitives.errors import InvalidInput
from tests.support.ledger.members import validator
from tests.unit.health.threshold_key.test_holder_rules import Consortium

pytestmark = pytest.mark.slow

HOME = SimpleNamespace(validator=validator("Berg"), founding=SimpleNamespace(application=""))


@pytest.mark.parametrize(
    ("size", "rules", "refusal"),
    [(4, 3, None), (4, 4, None), (3, 4, None), (3, 3, "too few holders"), (2, 4, "stop for good")],
)
def test_the_other_validators_must_be_able_to_adopt_the_key(size, rules, refusal):
    members = Consortium(size, rules)
    if refusal is None:
        assert _check_rules(HOME, members.present, members.state) is None
    else:
        with pytest.raises(InvalidInput, match=refusal):
            _check_rules(HOME, members.present, members.state)
