"""Without the released commits, the tests of released programs are skipped only if the history is known to be cut."""

import subprocess
from pathlib import Path

import pytest

from tests.releases.programs import require_history


def git(folder: Path, *words: str) -> None:
    subprocess.run(
        ["git", "-C", folder, "-c", "user.name=Test", "-c", "user.email=test@example.org", *words], check=True
    )


def test_a_shallow_clone_or_archive_is_skipped_aloud_and_a_whole_history_fails(tmp_path: Path) -> None:
    whole = tmp_path / "whole"
    git(tmp_path, "init", "-q", "whole")
    for message in ("first", "second"):
        git(whole, "commit", "-q", "--allow-empty", "--no-gpg-sign", "-m", message)
    git(tmp_path, "clone", "-q", "--depth=1", whole.as_uri(), "shallow")
    for checkout in ("shallow", "archive"):
        with pytest.raises(pytest.skip.Exception, match="RELEASED PROGRAMS WERE NOT TESTED"):
            require_history(tmp_path / checkout)
    with pytest.raises(AssertionError, match="has lost the released commits"):
        require_history(whole)
