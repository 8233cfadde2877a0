"""The one test with real node processes that `make test` runs."""

from collections.abc import Callable
from pathlib import Path

import pytest

from p2pledger.demo.cluster import Cluster
from tests.processes.node.health import agree
from tests.processes.node.test_records import clinic_of, seven_and_no_eighth

pytestmark = [pytest.mark.process, pytest.mark.smoke]


async def test_four_nodes_commit_a_chart_and_a_physician_reads_what_the_consent_allows(
    consortium: Callable[..., Cluster], tmp_path: Path
) -> None:
    """The main path from end to end: key ceremony, ingest, consent, key release, a denial, and identical ledgers."""
    clinic = await clinic_of(consortium, tmp_path)
    await seven_and_no_eighth(clinic)
    await agree(clinic.cluster)
