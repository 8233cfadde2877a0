"""The example of docs/testing.md, run as it stands there."""

import re
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

pytest_plugins = ["p2pledger.sim.pytest_plugin"]

PAGE = Path(__file__).parents[2] / "docs" / "testing.md"
BEFORE, _, REST = PAGE.read_text().partition("### Testing your own contract")
SECTION = REST.partition("\n## ")[0]

for block in re.finditer(r"```python\n(.*?)```", SECTION, re.DOTALL):
    lines_above = (BEFORE + SECTION[: block.start(1)]).count("\n")
    exec(compile("\n" * lines_above + block[1], PAGE, "exec"))
