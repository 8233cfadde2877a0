"""Desk and doctor find the patients of a FHIR server by any number, and see who they are."""

import dataclasses

import pytest
import trio
from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from p2pledger.demo.gateway import free_port, served
from p2pledger.gateway.serve import public_app
from p2pledger.portal.gateway_client import PortalGateway
from p2pledger.portal.staff.routes import staff_routes
from tests.unit.gateway.enrolling import MRN, person
from tests.unit.portal.test_meeting_patients import call
from tests.unit.portal.test_staff_server import consoles_in

pytestmark = pytest.mark.slow


async def test_the_consoles_find_patients_whom_no_gateway_has_seen(tmp_path):
    genesis = {"rules": 3, "parameters": {"default_policy": "basic-normal"}}
    async with consoles_in(tmp_path, **genesis) as consoles, trio.open_nursery() as nursery:
        place, old = consoles.place, consoles.routes
        setup = dataclasses.replace(place.setup, config=replace(place.setup.config, portal=True))
        running = dataclasses.replace(place.running, registry=CollectorRegistry())
        gateway = PortalGateway(await served(nursery, public_app(setup, running)) + setup.config.path)
        sessions, vault = old.sessions, old.documents.vault
        consoles.servers = [staff_routes(sessions.employer, sessions.flow, {"root"}, {}, vault, dict, gateway=gateway)]
        (place.folder / "staff.csv").write_text("subject,role,until,emergency\ndr-weber,physician,,er\nclerk,clerk,,\n")
        for name, number, family in (("a", "7", "Ott"), ("7", "8", "Roth")):
            names = [{"family": family, "given": ["Ann"]}]
            place.behind.put(person(number, id=name, name=names, birthDate="1980-03-14"))
        clerk, doctor = await consoles.approved("clerk"), await consoles.approved("dr-weber")

        async def desk(number):
            return (await call(*clerk, "desk/find", patient=number)).json()

        async def search(text, purpose="TREAT", reason=None):
            return (await call(*doctor, "find-patient", text=text, purpose=purpose, reason=reason)).json()

        ott, roth = (await desk("7"))["candidates"]
        assert [(one["name"], one["number"]) for one in (ott, roth)] == [("Ann Ott", "7"), ("Ann Roth", "8")]
        for path in ("enrol", "draft"):
            assert "several patients" in (await call(*clerk, f"desk/{path}", patient="7", kind="claim")).text
        assert (await desk(ott["pid"])).items() >= {("state", "unclaimed"), ("birthDate", "1980-03-14")}
        assert (await search("8"))["exact"]["pid"] == roth["pid"]
        assert [one["key"] for one in (await search("7"))["matches"]] == [ott["pid"], roth["pid"]]
        by_name = [(await search("Ann Ott 1980-03-14", *why))["matches"] for why in ((), ("BTG", "unconscious"))]
        assert [[one["key"] for one in found] for found in by_name] == [[], [ott["pid"]]]

        assert (await desk("9"))["systems"] == [MRN]
        await call(*clerk, "desk/enrol", patient="9")
        new = (await desk("9"))["pid"]
        place.behind.put(person("9", id="later"))
        assert (await desk("later"))["pid"] == new is not None

        await call(*clerk, "desk/enrol", patient="11")
        await call(*clerk, "desk/draft", patient="11", kind="claim")  # This waits for the chain.
        unread = (await desk("11"))["pid"]
        place.behind.put(person("11", id="unread"))
        chart = (await search(unread, "BTG", "unconscious"))["exact"]
        assert chart["fhirId"] == "unread", "a search by name opens her chart by her pid, too"

        operator = await consoles.signed_in("root")
        assert (await operator.post("/staff/doctor")).json() == {}
        object.__setattr__(gateway, "base", f"http://127.0.0.1:{await free_port()}")
        assert "does not answer" in (await operator.post("/staff/doctor")).json()["findings"][0]["reason"]
        assert (await desk("8"))["pid"] == roth["pid"]
        assert (await call(*clerk, "desk/enrol", patient="10")).status_code == 503

        object.__setattr__(gateway, "base", place.url)  # This one only enrols for the consoles, and shows them nothing.
        place.behind.put(person("12", id="twelve"))
        assert (await desk("12"))["pid"] == (await desk("twelve"))["pid"] is not None
        chart = (await search("8", "BTG", "unconscious"))["exact"]
        assert (chart["pid"], chart["gateway"]) == (roth["pid"], "silent")
        assert (await search("10", "BTG", "unconscious"))["isGatewaySilent"]
        nursery.cancel_scope.cancel()
