"""No test builds the image, so check at least that its file is complete."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]


def test_the_image_copies_files_that_exist_and_starts_a_node():
    text = (ROOT / "packages" / "container" / "Containerfile").read_text()
    sources = re.findall(r"^COPY (?!--from|dist/)(\S+)", text, re.MULTILINE)
    assert sources and [one for one in sources if not (ROOT / one).exists()] == []
    assert text.endswith('ENTRYPOINT ["/opt/p2pledger/bin/p2pledger"]\nCMD ["start"]\n')
