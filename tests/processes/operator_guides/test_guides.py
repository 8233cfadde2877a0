"""The guides for founding, setting up, backing up, restoring and moving a member work as they are written."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.processes.operator_guides import first_patient, procedures, systemctl
from tests.processes.operator_guides.hosts import ROOT
from tests.processes.operator_guides.pages import BACKUP, FOLLOWED, WHOLE_PAGES
from tests.support.guide import Guide

__all__ = ["first_patient", "procedures"]  # Their functions register the sections that they follow.


@pytest.mark.extended("guides")
@pytest.mark.timeout(3_600)
def test_a_member_that_follows_the_guides_keeps_its_records(tmp_path):
    command = [sys.executable, "-m", "tests.processes.operator_guides", tmp_path]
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


def test_the_vault_service_may_write_wherever_the_manual_puts_backups_and_their_keys():
    """It replaces them when it repeats an erasure."""
    allowed = [
        one.removeprefix("-") for one in systemctl.writable_paths(systemctl.settings_of("p2pledger-vault.service"))
    ]
    manual = "\n".join(page.read_text() for page in (ROOT / "docs").rglob("*.md"))
    options = " ".join(re.findall(r"p2pledger (?:member|vault) (?:backup|restore) (.*)", manual))
    folders = set(re.findall(r"--(?:to|keys) (/[\w/-]+)", options))
    folders |= set(re.findall(r'^(?:to|keys) = "(/.*)"', manual, re.MULTILINE))
    assert {"/mnt/backup", "/mnt/other-site/keys"} <= folders
    assert [one for one in folders if not any(map(Path(one).is_relative_to, allowed))] == []


def test_a_move_disables_every_unit_on_the_old_machine():
    """Otherwise a reboot would start a second copy of the service."""
    (command,) = re.findall(r"systemctl disable (.*)", Guide(BACKUP).section("Move to another machine"))
    words = subprocess.check_output(["bash", "-c", f"echo {command}"], text=True).split()
    assert {unit for word in words for unit in systemctl.named(word)} == {
        one.name for one in systemctl.UNITS.iterdir() if "[Install]" in one.read_text()
    }
