"""`labels build --server` against the `$expand` of HAPI's JPA server, with made-up codes under the real roots."""

import httpx2
import pytest

from p2pledger.health.fhir.code_systems import LOINC, RXNORM, SNOMED
from p2pledger.primitives.errors import InvalidInput
from tests.peers.conftest import BUILT, java
from tests.peers.jpa_server import jpa_server
from tests.support.custodian.terminology_releases import DEMENTIA, MENTAL, loinc_code, sctid
from tests.unit.custodian.terminology.test_build import build, labels_of, of_text

pytestmark = [pytest.mark.system, pytest.mark.extended("peers")]


def concept(code, display, **more):
    return {"code": code, "display": display, **more}


def load(url, name, system, *concepts):
    resource = {"resourceType": "CodeSystem", "id": name, "url": system, "status": "active", "content": "complete"}
    reply = httpx2.put(f"{url}/CodeSystem/{name}", json=resource | {"concept": concepts}, timeout=300, trust_env=False)
    assert reply.is_success, reply.text


def test_tables_are_built_from_all_pages_of_hapis_expansions(tmp_path):
    program, *arguments = java("JpaServer", BUILT / "jpa")
    many = [concept(sctid(number), f"Kind {number}") for number in range(10, 2_510)]
    spanish = concept(sctid(1), "Hebephrenia", designation=[{"language": "es", "value": "esquizofrenia"}])
    dementia = concept(DEMENTIA, "Dementia", concept=[concept(sctid(2), "Pick's disease")])
    motility = concept(loinc_code(1), "Motility", property=[{"code": "CLASS", "valueString": "FERT"}])
    with jpa_server([program, "-Dterminology=true", *arguments]) as url:
        with pytest.raises(InvalidInput, match="expands neither"):
            build(tmp_path / "none", "--server", url)
        mental = concept(MENTAL, "Mental disorder", concept=[spanish, dementia, *many])
        load(url, "sct", SNOMED, mental, concept(sctid(3), "Asthma"))
        load(url, "rxnorm", RXNORM, concept("901", "clozapine 1 MG [Newbrand]"), concept("902", "Newbrand"))
        load(url, "loinc", LOINC, motility, concept(loinc_code(2), "HIV 1 Ab"), concept(loinc_code(3), "Sodium"))
        tables, _ = build(tmp_path, "--server", url)
    assert {*labels_of(SNOMED, (one["code"] for one in many), tables).values()} == {"PSY"}
    assert [*labels_of(SNOMED, map(sctid, (1, 2, 3, 4)), tables).values()] == ["PSY", "COGN", "N", "?"]
    assert labels_of(RXNORM, ("901", "902"), tables) == {"901": "PSY", "902": "PSY"}
    assert [*labels_of(LOINC, map(loinc_code, (1, 2, 3)), tables).values()] == ["SEX", "HIV", "N"]
    assert of_text("Control de esquizofrenia", tables) == {"PSY"}
