"""The reference hospital works as a whole, and `doctor` knows when a part of it does not."""

import os
import re
import signal
import socket
import time
from functools import partial

import pytest

from p2pledger.demo.ports import reserve_any
from p2pledger.demo.reference import charts, patients
from p2pledger.demo.reference.launcher import until
from p2pledger.demo.reference.region import Plan, open_region
from p2pledger.demo.staff import CLERK, NURSE, OPERATOR
from tests.support.alerts import shows

pytestmark = [pytest.mark.process, pytest.mark.timeout(1_800)]
with_pages = pytest.mark.extended("reference")


def is_healthy(hospital):
    print(found := hospital.findings())
    return not found


def test_an_admitted_patient_sees_a_read_and_blocks_the_next_and_doctor_misses_a_dead_gateway(tmp_path):
    with open_region(tmp_path, Plan(modes=["overlay"], has_pages=False)) as region:
        city = region.city
        city.keep(charts.plain("4711"))
        patient = city.join("4711")
        assert city.results("4711") == ["4711-result-0-0"]
        line, *_ = until(lambda: patient.run("audit", "log"), "she sees the read", 1)
        patient.run("consent", "block", f"--actor=person:{line['person']}", "--yes")
        time.sleep(1)  # What the first guarantee allows.
        assert (city.results("4711"), city.results("4711", NURSE)) == (403, ["4711-result-0-0"])

        until(lambda: is_healthy(city), "doctor passes", 1)
        assert city.stop("gateway") == [0]
        assert any("its gateway does not answer" in one for one in city.findings())


@with_pages
def test_the_standard_patients_are_as_described(reference):
    city, lakeside = reference.city, reference.lakeside
    assert city.results(patients.PRIVATE) == ["1003-result-0-0"]
    assert city.read(f"DocumentReference?patient=p{patients.SUMMARISED}").json()["total"] == 2
    counts = (
        city.http.get(f"{city.upstream}/{kind}?patient=p{patients.LONG}&_count=0")
        for kind in ("Observation", "Encounter")
    )
    assert sum(one.json()["total"] for one in counts) == 20_000
    assert city.http.get(f"{city.upstream}/Encounter?location=Location/{charts.WARD}&_count=0").json()["total"] == 40
    assert city.results("3040") == ["3040-result-0-0"]
    pair = ["--pid", city.pid(patients.CHILD), "--proxy", city.pid(patients.PARENT)]
    assert city.run("consent", "proxy", "show", *pair)["kind"] == "parent"
    for hospital, number in ((city, patients.SHARED_AT_CITY), (lakeside, patients.SHARED_AT_LAKESIDE)):
        assert hospital.console(CLERK)("desk/find", patient=number)["state"] == "claimed"
        assert "Penicillin" in hospital.read(f"AllergyIntolerance?patient={hospital.ids[number]}").text
        until(partial(is_healthy, hospital), "doctor passes", 5)


@pytest.fixture(scope="module")
def city(tmp_path_factory):
    with open_region(tmp_path_factory.mktemp("city"), Plan(modes=["overlay"])) as region:
        listen = f"127.0.0.1:{reserve_any()}"
        region.city.run("provisioning", "token")
        region.city.change({"scim": {"base": f"http://{listen}/scim/v2", "listen": listen}, "ops.doctor_every_s": 10})
        yield region.city


def failed_checks(city):
    return {check for check, count in city.attempt("doctor").json["checks"].items() if count}


def vault_metrics(city):
    return city.http.get(f"{city.url('vault ops')}/metrics").text


def alerting_checks(city):
    metrics = vault_metrics(city)
    return set(re.findall(r'^p2pledger_doctor_findings{check="(\w+)"} [1-9]', metrics, re.MULTILINE))


@with_pages
@pytest.mark.parametrize(
    ("process", "checks"),
    [("portal", {"portal"}), ("gateway", {"gateway"}), ("vault", {"records", "staff", "adt", "notices", "scim"})],
)
def test_each_process_reports_its_health_and_is_missed_when_it_hangs_or_stops(city, process, checks):
    until(lambda: is_healthy(city), "doctor passes", 1)
    for path in ("livez", "readyz", "metrics"):
        assert city.http.get(f"{city.url(f'{process} ops')}/{path}").status_code == 200
    os.kill(city.pids[process], signal.SIGSTOP)
    hung = failed_checks(city)
    os.kill(city.pids[process], signal.SIGCONT)
    assert city.stop(process) == [0]
    stopped = failed_checks(city)
    city.start()
    assert checks <= hung & stopped


@with_pages
def test_a_service_that_cannot_start_leaves_the_charts_open_and_reaches_metric_and_console(city):
    city.keep(charts.plain("4711"))
    city.stop("vault")
    with socket.create_server(("127.0.0.1", city.ports["adt"])):
        city.start()
        until(lambda: city.results("4711") == ["4711-result-0-0"], "the gateway has reconnected", 1)
        assert "ADT receiver cannot run: cannot listen" in str(city.console(OPERATOR)("doctor")["findings"])
        until(lambda: "adt" in alerting_checks(city), "the metric has the finding", 1)
        assert shows(vault_metrics(city), "DoctorFinding")
    until(lambda: not alerting_checks(city), "the receiver has started by itself", 1)
    city.keep(charts.plain("4712"))


@with_pages
def test_no_naming_change_reveals_a_hidden_visit_or_makes_an_operator(city):
    declare = "naming", "add-server", f"{city.upstream}-new", "--record-numbers", city.record_numbers
    city.keep(charts.plain("4713", born="1970-01-01"))
    city.join("4713").run("consent", "restrict", "--actor=role:nurse", "--everything", "--yes")
    city.run(*declare)
    patients.add_hidden_visit(city)
    refused = city.attempt(*declare)
    assert (refused.status, [one["patient"] for one in refused.json]) == (2, [patients.PRIVATE])
    city.run(*declare, "--same-record-ids")
    assert "staff.operators" in city.attempt("naming", "retire", OPERATOR).stderr


@with_pages
def test_services_that_were_started_with_options_are_watched_too(tmp_path):
    with open_region(tmp_path, Plan(modes=["overlay"], has_pages=False)) as region:
        city = region.city
        city.run("provisioning", "token")
        mail = [f"--smtp=127.0.0.1:{city.ports['smtp']}", "--sender=a@example.org", f"--pages={city.portal}"]
        commands = {
            "portal": ["portal", "serve"],
            "staff": ["portal", "staff", "serve", "--client-id=consoles"],
            "notices": ["portal", "notices", "serve", *mail],
            "scim": ["provisioning", "serve"],
        }
        for name, words in commands.items():
            listen, ops = (f"127.0.0.1:{reserve_any()}" for _ in range(2))
            city.commands[name] = [*words, "--home", city.home, "--listen", listen, "--ops-listen", ops]
            city.ready_urls[name] = f"http://{ops}/readyz"
            city.start(name)
        until(lambda: is_healthy(city), "doctor passes", 1)
        assert city.stop(*commands) == [0] * 4
        assert failed_checks(city) == set(commands)
