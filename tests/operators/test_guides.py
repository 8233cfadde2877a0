"""The guides for founding, setting up, backing up, restoring and moving a member work as they are written."""

import subprocess
import sys

import pytest

from tests.guide import Guide
from tests.operators import procedures
from tests.operators.hosts import ROOT
from tests.operators.pages import FOLLOWED, WHOLE_PAGES

__all__ = ["procedures"]  # Its functions register the sections that they follow.


@pytest.mark.extended("guides")
@pytest.mark.timeout(3_600)
def test_a_member_that_follows_the_guides_keeps_its_records(tmp_path):
    command = [sys.executable, "-m", "tests.operators", tmp_path]
    with (tmp_path / "transcript").open("w") as transcript:
        done = subprocess.run(command, cwd=ROOT, stdout=transcript, stderr=subprocess.PIPE, text=True, check=False)
    assert done.returncode == 0, f"{done.stderr}\nSee {tmp_path}/transcript, and the logs in {tmp_path}/*/run/units"


def test_each_followed_section_has_the_blocks_that_its_function_expects():
    found = {(page, heading): len(Guide(page).fenced(heading)) for page, heading in FOLLOWED}
    assert found == {section: len(names) for section, names in FOLLOWED.items()}


@pytest.mark.parametrize("page", WHOLE_PAGES)
def test_no_code_block_is_left_out(page):
    """Fence a new block, and use it in procedures.py. The long test fails if a block is never used."""
    assert Guide(page).count_blocks() == sum(len(names) for (other, _), names in FOLLOWED.items() if other == page)
