"""F-50 by `trial register`: an attempt that failed is made again, and no study is there twice."""

import json
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
import trio

from p2pledger.applications.trials.study_folder import StudyFolder
from p2pledger.cli.applications import trial
from p2pledger.cli.common.connection import Connection
from p2pledger.cli.common.output import CommandContext
from p2pledger.health import state_keys
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import InvalidInput
from p2pledger.wallet.keyring import OrganisationWallet
from tests.support.health.sponsor import PAIN
from tests.support.ledger.ledger import id16


@dataclass(frozen=True, slots=True)
class Desk(Connection):
    """A sponsor's, and what the chain says."""

    values: dict[bytes, bytes] = field(default_factory=dict)

    def organisation(self) -> OrganisationWallet:
        return OrganisationWallet.of_seeds(id16("Berg"), b"a" * 32, b"b" * 32)

    def ask(self, account: SigningKey, work: Callable[[Any], Awaitable[Any]]) -> Any:
        return trio.run(work, self)

    async def current(self, wanted: bytes) -> bytes | None:
        return self.values.get(wanted)


def test_a_registration_that_failed_is_made_again(tmp_path: Path) -> None:
    """As it was, while the design is the same; a registered study is only amended."""
    design = {"title": "Walking", "protocol": "study.json", "plan": "plan.pdf", "outcomes": [PAIN]}
    (tmp_path / "study.json").write_text(json.dumps(design))
    (tmp_path / "plan.pdf").write_text("the plan")
    desk, files = Desk(CommandContext("", "table"), None, (), None, None), StudyFolder(tmp_path)
    first = trial._begun(desk, files)
    assert trial._begun(desk, files) == first == (files.study, files.design(1))
    (tmp_path / "plan.pdf").write_text("another plan")
    study, paper = trial._begun(desk, files)
    assert study != first[0], "the first one may still arrive, with its own design"
    desk.values[state_keys.study(study)] = b"registered"
    with pytest.raises(InvalidInput, match="'trial amend'"):
        trial._begun(desk, files)
    assert (files.study, files.design(1)) == (study, paper)
