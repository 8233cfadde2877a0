"""The tests of `make applications` share four nodes. Those that CI always runs have one node for each file."""

import pytest

from tests.processes.sdk.site import running_site


@pytest.fixture(scope="package")
def site(tmp_path_factory):
    with running_site(tmp_path_factory.mktemp("site"), 4) as running:
        yield running


@pytest.fixture(scope="module")
def small_site(tmp_path_factory):
    with running_site(tmp_path_factory.mktemp("site"), 1) as running:
        yield running
