"""The guide "Build an application" works word for word: its Python blocks are saved, and its commands are pasted."""

import re

import pytest

from tests.processes.node.test_tutorial import DEADLINE_S, follow
from tests.processes.sdk.site import BEDS, ROOT

GUIDE = ROOT / "docs" / "develop/first-application.md"
FILE = re.compile(r"^```python\n(# (\S+)\n.*?)^```$", re.MULTILINE | re.DOTALL)


@pytest.mark.process
@pytest.mark.timeout(DEADLINE_S + 60)
def test_the_guide_prints_what_it_shows(tmp_path):
    page = FILE.sub(lambda block: f"```sh\ncat > {block[2]} <<'END'\n{block[1]}END\n```", GUIDE.read_text())
    assert "```python" not in page
    (tmp_path / "guide.md").write_text(page)
    follow(tmp_path / "guide.md", tmp_path)


def test_its_contract_is_that_of_the_examples():
    assert f"# beds.py\n{BEDS}```" in GUIDE.read_text()
