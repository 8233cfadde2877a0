"""The whole reference hospital, for tests in the extended group `reference`."""

import os
import subprocess
from contextlib import ExitStack

import pytest

from p2pledger.demo.reference import patients
from p2pledger.demo.reference.region import Plan, open_region
from tests.peers.conftest import BUILT, java
from tests.support.postgres import PostgresServer


@pytest.fixture(scope="module", params=["demo", "hapi"])
def reference(request, tmp_path_factory):
    """Both hospitals with all standard patients: on the demo's FHIR server, and on HAPI JPA with PostgreSQL."""
    with ExitStack() as stack:
        plan = Plan(upstream=start_hapi(stack) if request.param == "hapi" else None)
        region = stack.enter_context(open_region(tmp_path_factory.mktemp("reference"), plan))
        patients.add_all(region)
        yield region


def start_hapi(stack):
    database = stack.enter_context(PostgresServer.create())
    password = database.new_schema("hapi").password_file.read_text().strip()
    url = f"jdbc:postgresql://127.0.0.1:{database.port}/postgres?user=hapi&password={password}"
    options = {"env": os.environ | {"JPA_POSTGRES_URL": url}, "stdout": subprocess.PIPE, "text": True}
    process = stack.enter_context(subprocess.Popen(java("JpaServer", BUILT / "jpa"), **options))
    stack.callback(process.kill)
    upstream = process.stdout.readline().strip()
    assert upstream and database.sql("SELECT count(*) FROM hapi.hfj_resource") == [(0,)]
    return upstream
