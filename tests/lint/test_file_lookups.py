"""The product looks for files with `home.paths`, because the methods of `Path` take a failure for an absence."""

import re
from pathlib import Path

PRODUCT = Path(__file__).parents[2] / "p2pledger"
EXEMPT = ("demo/", "sim/", "version.py", "records/standalone_verify.py")
"""These look only at their own files, or cannot import the product."""
LOOKUP = re.compile(r"\.(exists\(\)|is_file\(\)|is_dir\(\)|r?glob\()|\bPath\.(exists|is_file|is_dir)\b(?!`)")
NO_PATH = re.compile(r"(\blocation|\bmain|\bdatabase|\bspool|office_location\(.*\)|charts_file|\bentry|\bsa)\Z")
"""The names of other things with such methods: a database's `Location`, a `ChartsFile`, a directory entry."""


def test_no_module_asks_a_path_whether_it_exists():
    found = []
    for path in PRODUCT.rglob("*.py"):
        if not (where := path.relative_to(PRODUCT).as_posix()).startswith(EXEMPT):
            text = path.read_text(encoding="utf-8")
            for lookup in LOOKUP.finditer(text):
                before = text[: lookup.start()].rpartition("\n")[2]
                if not NO_PATH.search(before):
                    found.append(f"{where}: {before.strip()}{lookup[0]}")
    assert found == []
