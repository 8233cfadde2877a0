"""F-13: each technical safeguard of the HIPAA Security Rule (45 CFR 164.312) has a test.

`pytest -m safeguard` runs these tests.

The rule binds the organisation that runs a node, which is responsible for its own devices, people and procedures.
Automatic logoff is met because a wallet asks for its passphrase with each command, so no session stays open.
"""

import re
from pathlib import Path

TESTS = Path(__file__).parents[2]
SAFEGUARDS = {
    "164.312(a)(1)": "access control",
    "164.312(a)(2)(i)": "unique user identification",
    "164.312(a)(2)(ii)": "emergency access",
    "164.312(a)(2)(iii)": "automatic logoff",
    "164.312(a)(2)(iv)": "encryption",
    "164.312(b)": "audit controls",
    "164.312(c)(1)": "integrity",
    "164.312(d)": "person or entity authentication",
    "164.312(e)(1)": "transmission security",
}


def test_each_safeguard_has_a_marked_test() -> None:
    """F-13: no safeguard lacks a test, and no marker names an unknown one."""
    sources = "".join(path.read_text() for path in TESTS.rglob("test_*.py"))
    assert set(re.findall(r'^@pytest.mark.safeguard\("(.+)"\)$', sources, re.MULTILINE)) == SAFEGUARDS.keys()
