"""An expansion is read to its end or refused. These servers fail in ways that the HAPI of `tests/peers` does not."""

import json

import pytest

from p2pledger.custodian.terminology.expansions import ExpansionFailed, TerminologyServer
from p2pledger.custodian.terminology.from_server import derive_from_server
from p2pledger.custodian.terminology.roots import Roots
from p2pledger.health.fhir.code_systems import LOINC, RXNORM, SNOMED
from p2pledger.primitives.errors import InvalidInput
from tests.support.custodian.terminology_releases import DEMENTIA, MENTAL
from tests.unit.custodian.terminology.test_build import build

CODES = [str(number) for number in range(2_500)]


def expanded(page_at):
    class Server(TerminologyServer):
        async def _post(self, resource):
            offset = next(one["valueInteger"] for one in resource["parameter"] if one["name"] == "offset")
            codes, total = page_at(offset)
            return 200, json.dumps({"expansion": {"total": total, "contains": [{"code": c} for c in codes]}}).encode()

    return [one.code for one in Server("", lambda *_: None).expand("urn:codes")]


@pytest.mark.parametrize("total", [2_500, None])
def test_all_pages_are_read_whatever_their_size(total):
    assert expanded(lambda at: (CODES[at : at + 1_000], total)) == CODES
    assert expanded(lambda at: (CODES[at : at + 300], total)) == CODES


@pytest.mark.parametrize("total", [2_500, 1_000, None])
def test_a_server_that_repeats_its_first_page_is_refused(total):
    with pytest.raises(ExpansionFailed, match="only the first 1,000"):
        expanded(lambda _: (CODES[:1_000], total))


def like_hapi_8_8(expansions, limit):
    """Return a `_post` that never pages, and fails if an expansion has more codes than `count` or `limit`."""

    async def post(_server, resource):
        (include,) = resource["parameter"][0]["resource"]["compose"]["include"]
        codes = expansions.get(include["filter"][0]["value"] if "filter" in include else include["system"], [])
        count = next(one["valueInteger"] for one in resource["parameter"] if one["name"] == "count")
        if len(codes) > min(count, limit):
            return 500, b'{"issue": [{"diagnostics": "HAPI-0831: Expansion of ValueSet produced too many codes"}]}'
        contains = [{"code": code, "display": "A name"} for code in codes]
        return 200, json.dumps({"expansion": {"total": len(codes), "contains": contains}}).encode()

    return post


def test_a_hapi_that_does_not_page_is_asked_for_all_codes_at_once(monkeypatch):
    monkeypatch.setattr(TerminologyServer, "_post", like_hapi_8_8({RXNORM: CODES}, limit=3_000))
    assert [one.code for one in TerminologyServer("", lambda *_: None).expand(RXNORM)] == CODES


@pytest.mark.slow
def test_a_system_above_hapis_limit_gets_no_table_but_the_others_do(monkeypatch, tmp_path):
    expansions = {SNOMED: [MENTAL, "1"], MENTAL: ["1"], RXNORM: CODES, LOINC: ["1-8"]}
    monkeypatch.setattr(TerminologyServer, "_post", like_hapi_8_8(expansions, limit=2_000))
    with pytest.raises(InvalidInput, match=r"no table of RxNorm was built.*too many codes.*maximumExpansionSize"):
        build(tmp_path, "--server", "https://terminology.example/fhir")
    assert {path.name for path in (tmp_path / "labels").iterdir()} == {"snomed-ct.toml", "loinc.toml"}


def derived(expansions):
    """Build from a server that has these codes for each system or filter value, and fails for any other."""

    class Server(TerminologyServer):
        async def _post(self, resource):
            (include,) = resource["parameter"][0]["resource"]["compose"]["include"]
            codes = expansions.get(include["filter"][0]["value"] if "filter" in include else include["system"])
            if codes is None:
                return 500, b'{"issue": [{"diagnostics": "Unknown error"}]}'
            contains = [{"code": code, "display": "A name"} for code in codes]
            return 200, json.dumps({"expansion": {"total": len(codes), "contains": contains}}).encode()

    warnings = []
    return [*derive_from_server(Server("", lambda *_: None), Roots.shipped(), warnings.append)], warnings


@pytest.mark.slow
@pytest.mark.parametrize(
    ("expansions", "reason"),
    [
        ({SNOMED: [MENTAL, DEMENTIA, "1", "2"], DEMENTIA: ["1"]}, f"is-a {MENTAL}.*Unknown error"),
        ({SNOMED: [MENTAL, "1"], MENTAL: []}, "no concepts below the roots"),
        ({LOINC: ["1-8"]}, "CLASS.*Unknown error"),
    ],
)
def test_a_filter_that_fails_does_not_make_its_codes_ordinary(expansions, reason):
    with pytest.raises(InvalidInput, match=reason):
        derived(expansions)


def test_each_system_that_is_left_out_is_named():
    (table,), warnings = derived({SNOMED: [MENTAL, "1"], MENTAL: ["1"], LOINC: []})
    assert table.labels == {MENTAL: {"PSY"}, "1": {"PSY"}}
    assert [one.split()[3] for one in warnings] == ["RxNorm", "LOINC"]
