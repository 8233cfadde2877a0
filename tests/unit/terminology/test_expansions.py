"""An expansion is read to its end or refused. HAPI (`tests/peers`) does not page, so paging is tested here."""

import json

import pytest

from p2pledger.terminology.expansions import ExpansionFailed, TerminologyServer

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
