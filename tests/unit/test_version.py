"""The program names its version and its commit, wherever it was installed from."""

import re
import subprocess
from pathlib import Path

import pytest
from click.testing import CliRunner

from p2pledger import __version__
from p2pledger.cli.main import root
from p2pledger.version import commit

ROOT = Path(__file__).parents[2]


def git(folder, *arguments):
    identity = ["-c", "user.name=Test", "-c", "user.email=test@example.org", "-c", "commit.gpgsign=false"]
    return subprocess.check_output(["git", "-C", folder, *identity, *arguments], text=True).strip()


@pytest.fixture
def package(tmp_path):
    """The package's folder in a small checkout."""
    package = tmp_path / "checkout" / "p2pledger"
    package.mkdir(parents=True)
    (package / "COMMIT").write_text("$Format:%H$\n")
    (package.parent / ".gitattributes").write_text((ROOT / ".gitattributes").read_text())
    for step in (["init", "-q"], ["add", "."], ["commit", "-qm", "Start"]):
        git(package.parent, *step)
    return package


def test_a_checkout_names_its_commit_and_says_when_it_was_changed(package):
    head = git(package, "rev-parse", "HEAD")
    git(package, "tag", "-a", "v9.9.9", "-m", "A tag does not replace the hash")
    assert commit(package) == head
    (package / "COMMIT").write_text("changed")
    assert commit(package) == f"{head}-dirty"


def test_a_git_archive_names_its_commit(package, tmp_path):
    git(package.parent, "archive", "HEAD", "-o", tmp_path / "source.tar")
    subprocess.run(["tar", "-xf", "source.tar"], cwd=tmp_path, check=True)
    assert commit(tmp_path / "p2pledger") == git(package, "rev-parse", "HEAD")


def test_a_copy_inside_another_repository_does_not_take_that_commit_for_its_own(package):
    copy = package.parent / "site-packages" / "p2pledger"
    copy.mkdir(parents=True)
    assert commit(copy) is None


def test_the_changelog_begins_with_this_version():
    sections = [line for line in (ROOT / "CHANGELOG.md").read_text().splitlines() if line.startswith("## ")]
    assert sections[0].split()[1] == __version__


def test_each_release_after_the_first_has_a_page_that_an_upgrading_operator_finds():
    *later, first = re.findall(r"^## (\d+\.\d+\.\d+)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)
    assert first == "0.1.0"
    for version in later:
        assert "\n## Upgrade steps\n" in (ROOT / "docs" / "releases" / f"{version}.md").read_text()
        for page in ("CHANGELOG.md", "docs/operate/upgrade.md"):
            assert f"releases/{version}.md" in (ROOT / page).read_text(), page


def test_the_version_flag_prints_the_version_and_the_commit():
    result = CliRunner().invoke(root, ["--version"])
    assert (result.exit_code, result.stdout) == (0, f"p2pledger {__version__} (commit {commit() or 'unknown'})\n")
