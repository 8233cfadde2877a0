from pathlib import Path

import pytest

from p2pledger.custodian.service.database import Tables
from p2pledger.wallet.keyring import Custodian


@pytest.fixture
def tables(tmp_path: Path) -> Tables:
    return Tables(tmp_path / "office.db", Custodian.of_box_seed(bytes(16), bytes(32)))
