"""A ward's day leaves the same records on HAPI JPA, whether it goes through the gateway or straight to the server."""

from contextlib import ExitStack

import pytest

from p2pledger.demo.reference.launcher import until
from p2pledger.demo.reference.region import Plan, open_region
from p2pledger.demo.staff import CLERK
from tests.generated.feeds.day import RESTRICTED, TYPES, Restriction, by_number, day, name_of, patient
from tests.processes.hospital.conftest import start_hapi

pytestmark = [pytest.mark.process, pytest.mark.extended("reference"), pytest.mark.timeout(1_800)]

BEDS = 8
HEADERS = {"Content-Type": "application/fhir+json", "Cache-Control": "no-cache"}


def found(city, server, search):
    return [one["resource"] for one in city.http.get(f"{server}/{search}", headers=HEADERS).json()["entry"]]


def signed_in(city):
    token = city.systems.provider.issuer.token("feed", "system/*.cu", aud=city.gateway)
    return HEADERS | {"Authorization": f"Bearer {token}"}


def declare_feed(city):
    with (city.home / "staff.csv").open("a") as staff:
        staff.write("feed,clerk,,\n")
    city.change({"services.feed.purposes": ["TREAT"]})
    refused = city.http.put(f"{city.gateway}/{name_of(patient(0))}", json=patient(0), headers=signed_in(city))
    assert refused.status_code == 403 and "'feed' writes records" in str(city.findings())
    city.change({"services.feed.source": True})


def restrict(city, servers, record):
    if record["resourceType"] == "Patient":
        name, form = f"Patient/{found(city, city.upstream, name_of(record))[0]['id']}", city.desk / "form.pdf"
        form.write_text("signed")
        assert city.read(name).status_code == 200
        city.run("patient", "object", name, "--document", form, "--clerk", CLERK, "--gateway", f"{city.home}-gateway")
        until(lambda: city.read(name).status_code == 404, "her objection holds")
        return
    for server in servers:
        (one,) = found(city, server, name_of(record))
        one["meta"]["security"] = [RESTRICTED]
        city.http.put(f"{server}/Observation/{one['id']}", json=one, headers=HEADERS).raise_for_status()


def test_both_servers_end_with_the_same_records(tmp_path):
    with ExitStack() as stack:
        servers = behind, second = start_hapi(stack), start_hapi(stack)
        city = stack.enter_context(
            open_region(tmp_path, Plan(modes=["overlay"], has_pages=False, upstream=behind))
        ).city
        declare_feed(city)
        for step in day(0, BEDS):
            if isinstance(step, Restriction):
                restrict(city, servers, step.record)
                continue
            for server in (second, city.gateway) * 2:
                url, headers = f"{server}/{step.path}".rstrip("/"), signed_in(city) | step.headers
                answer = city.http.request(step.method, url, json=step.body, headers=headers)
                assert answer.is_success, (url, step, answer.text)
        ours, theirs = (
            by_number(x for kind in TYPES for x in found(city, one, f"{kind}?_count=100")) for one in servers
        )
        assert ours == theirs and len(ours) == 5 * BEDS
        assert "'feed'" not in str(city.findings())
