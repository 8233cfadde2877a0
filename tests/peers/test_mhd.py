"""IHE MHD's transactions work in front of HAPI's JPA server and on a vault, and HAPI's validator accepts the answers.

The validator checks base R4, and the test itself what IHE's profiles add to these responses.
"""

import json

import pytest

from tests.peers import chart
from tests.peers.jpa_server import Server, load, vault_gateway
from tests.peers.test_valid import body, faults
from tests.support.cda import cda
from tests.support.mhd import DESIGNATION, MHD, SOURCE_ID, locations, provide
from tests.unit.gateway.place import place_in

pytestmark = [pytest.mark.system, pytest.mark.extended("peers")]
AUTHOR = {"resourceType": "Practitioner", "id": "author", "name": [{"family": "Careful", "given": ["Adam"]}]}
SCAN = b"%PDF-" + bytes(range(256)) * 8_000


async def converse(server, patient):
    """Submit, replace, find and retrieve, and return the answers."""
    written_by = {"contained": [AUTHOR], "author": [{"reference": "#author"}]}
    first = await server.send("POST", "", provide(cda(), patient=patient, **written_by))
    _, letter, file = locations(first)
    replaces = [{"code": "replaces", "target": {"reference": letter}}]
    second = await server.send("POST", "", provide(SCAN, "application/pdf", patient, "2", relatesTo=replaces))
    listed, new, scan = locations(second)
    assert all(one["response"]["status"].startswith("201") for x in (first, second) for one in x.json()["entry"])
    searches = {
        f"DocumentReference?patient={patient}&status=current&creation=2022-03-05": new,
        f"DocumentReference?patient={patient}&status=superseded&creation=2022-03-05": letter,
        f"List?patient={patient}&code=submissionset&status=current&sourceId={SOURCE_ID}"
        f"&designationType={DESIGNATION}&identifier=urn:oid:2.999.5.2": listed,
    }
    found = {"provided": body(first), "replaced": body(second), "binary": body(await server.send("GET", file))}
    for number, (path, expected) in enumerate(searches.items()):
        found[f"found-{number}"] = body(await server.send("GET", path))
        page = json.loads(found[f"found-{number}"])
        assert (page["type"], page["total"]) == ("searchset", 1), path
        assert [one["fullUrl"] for one in page["entry"]] == [f"{server.url}/{expected}"]
    for name, data in ((file, cda()), (scan, SCAN)):
        assert body(await server.send("GET", name, Accept="*/*")) == data
    wrong = provide(cda(), patient=patient, name="3")
    wrong["entry"][1]["resource"]["content"][0]["attachment"]["size"] = 1
    found["refused"] = body(await server.send("POST", "", wrong), 422)
    found["metadata"] = body(await server.send("GET", "metadata"))
    roles = {f"{MHD}/CapabilityStatement/IHE.MHD.Document{role}" for role in ("Recipient", "Responder")}
    assert roles <= {*json.loads(found["metadata"])["instantiates"]}
    return found


async def test_the_gateway_is_a_document_recipient_and_responder(jpa_url, tmp_path):
    for folder in ("overlay", "vault"):
        (tmp_path / folder).mkdir()
    load(jpa_url, [{"resourceType": "Patient", "id": "mhd"}])  # Other tests compare Ann's chart with a vault's.
    async with place_in(tmp_path / "overlay", jpa_url) as place:
        place.enrol("mhd")
        place.consent("mhd")
        server = Server(place.http, place.url, place.issuer.token("dr-weber", "user/*.cruds"))
        found = {f"overlay-{name}": data for name, data in (await converse(server, "mhd")).items()}
        document = {
            "resourceType": "Bundle",
            "type": "document",
            "entry": [{"resource": {"resourceType": "Composition"}}],
        }
        upload = (await server.send("POST", "Binary", document)).json()
        content = [{"attachment": {"url": f"Binary/{upload['id']}"}}]
        letter = {"resourceType": "DocumentReference", "subject": {"reference": "Patient/mhd"}, "content": content}
        body(await server.send("POST", "DocumentReference", letter | {"status": "current"}), 201)
        assert (await server.send("GET", f"Binary/{upload['id']}", Accept="*/*")).json() == document
    async with vault_gateway(tmp_path / "vault") as server:
        found |= {f"vault-{name}": data for name, data in (await converse(server, chart.PATIENT)).items()}
    assert await faults(found, tmp_path) == ""
