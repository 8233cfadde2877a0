"""`gateway check` reports the upstream server's unknown codes and security labels."""

from dataclasses import replace

import msgspec
import pytest

from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.gateway.code_sample import LabelCheck, code_report
from tests.unit.gateway.test_check import refuse

pytestmark = pytest.mark.slow


async def test_the_test_patient_is_sampled_if_the_server_lists_nothing_else(place, monkeypatch):
    code, tag = {"coding": [{"system": "urn:lab", "code": "K"}]}, {"system": "urn:campus", "code": "north"}
    place.patient("ann", {"resourceType": "Observation", "id": "k", "code": code, "meta": {"security": [tag]}})
    assert "knows 1 of 1 code (100%)" in (await code_report(place.setup))[0]
    assert "tag:urn:campus,north,?,1" in (place.folder / "unclassified.csv").read_text()
    refuse(monkeypatch, lambda url: 403 if "/Procedure?" in url or "ann" not in url else None)
    assert "NOT checked" in (await code_report(place.setup))[0]
    config = place.setup.config
    config = msgspec.structs.replace(config, overlay=msgspec.structs.replace(config.overlay, test_patient="ann"))
    lines = await code_report(replace(place.setup, config=config))
    assert "knows 1 of 1 code (100%)" in lines[0] and "did not list: Procedure" in lines[-1]


async def test_doctor_fails_until_the_upstream_servers_codes_and_labels_are_classified(place, monkeypatch):
    check = LabelCheck(place.running.upstream, "")
    with monkeypatch.context() as patch:
        refuse(patch, lambda url: 403)
        assert [one.is_fault for one in await check.findings(LabellingPolicy)] == [False]
    code, tag = {"coding": [{"system": "urn:dx", "code": "F20.0"}]}, {"system": "urn:campus", "code": "north"}
    place.patient("ann", {"resourceType": "Condition", "id": "k", "code": code, "meta": {"security": [tag]}})
    tags, share = await check.findings(LabellingPolicy)
    assert tags.is_fault and share.is_fault and "add the row 'urn:dx,*,ICD-10'" in share.remedy
    rows = b"urn:dx,*,ICD-10\ntag:urn:campus,north,N"
    assert not await check.findings(lambda: LabellingPolicy.of_files({"labels/own.csv": rows}, place.folder))
