from pathlib import Path

import pytest

from packages.plain_pins import with_plain_pins

FILES = sorted(Path(__file__).parents[2].glob("requirements/*.txt"))


def test_a_pin_with_extras_gets_a_plain_twin():
    rest = "==2.0 ; python_version < '4' \\\n    --hash=sha256:aa \\\n    --hash=sha256:bb\n"
    pinned = f"a-b[c,d]{rest}    # via e\n"
    assert with_plain_pins(pinned) == f"a-b{rest}{pinned}"


@pytest.mark.parametrize("file", FILES, ids=lambda file: file.name)
def test_each_file_has_its_plain_pins(file):
    assert with_plain_pins(file.read_text()) == file.read_text(), "run 'make requirements'"
