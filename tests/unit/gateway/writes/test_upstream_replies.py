"""A write counts as stored only if the upstream server's whole reply says so."""

import json

import httpx2
import pytest

from p2pledger.gateway.files.large_json import TextWithFiles
from p2pledger.gateway.writes.sent_bundles import EntryRequest
from p2pledger.gateway.writes.upstream_replies import require_all_stored, send_record, send_transaction
from p2pledger.service.http.errors import RequestError
from tests.unit.gateway.upstream.test_upstream import BASE, upstream

CREATE, UPDATE = EntryRequest("POST", "Flag"), EntryRequest("PUT", "Flag/a", 'W/"1"')
ERROR = {"resourceType": "OperationOutcome", "issue": [{"severity": "error", "diagnostics": "Ann has HIV"}]}
WARNING = {"resourceType": "OperationOutcome", "id": "w", "issue": [{"severity": "warning"}]}
THERE = {"Location": f"{BASE}/Flag/a/_history/2"}


@pytest.mark.parametrize(
    ("request_", "reply", "expected"),
    [
        (CREATE, httpx2.Response(201, headers=THERE, json=WARNING), "a"),
        (CREATE, httpx2.Response(201, headers=THERE, text="Created"), "a"),
        (CREATE, httpx2.Response(200, json={"resourceType": "Flag", "id": "a"}), "a"),
        (CREATE, httpx2.Response(201), None),
        (UPDATE, httpx2.Response(204), "a"),
        (CREATE, httpx2.Response(200), 502),
        (CREATE, httpx2.Response(202, headers=THERE), 502),
        (CREATE, httpx2.Response(201, headers={"Location": f"{BASE}/Task/a"}), 502),
        (CREATE, httpx2.Response(302, headers=THERE), 502),
        (UPDATE, httpx2.Response(200, text="<html>Sign in</html>"), 502),
        (UPDATE, httpx2.Response(200, json=ERROR), 502),
        (UPDATE, httpx2.Response(201, headers={"Location": f"{BASE}/Flag/b"}), 502),
        (UPDATE, httpx2.Response(403, json=ERROR), 403),
        (UPDATE, httpx2.Response(409), 412),
        (CREATE, httpx2.Response(413), 422),
        (CREATE, httpx2.Response(429), 429),
    ],
)
async def test_a_single_write(request_, reply, expected):
    try:
        assert (await send_record(upstream(lambda _: reply), request_, TextWithFiles(b"{}"))).identifier == expected
    except RequestError as failure:
        assert (failure.fault.status, b"HIV" in failure.fault.body) == (expected, False)


GOOD = {"status": "201 Created", "location": "Flag/a/_history/1"}


@pytest.mark.parametrize(
    ("responses", "status", "severities"),
    [
        ([GOOD, {"status": "400", "outcome": ERROR}], 422, ["information", "error"]),
        ([{"status": "500"}, GOOD], 422, ["error", "information"]),
        ([GOOD, GOOD | {"outcome": ERROR}], 422, ["information", "error"]),
        ([GOOD, GOOD | {"status": "2010"}], 422, ["information", "error"]),
        ([GOOD, GOOD | {"location": "Task/a"}], 422, ["information", "error"]),
        ([GOOD, None], 422, ["information", "error"]),
        ([{"status": "412"}] * 2, 412, ["error", "error"]),
        ([{"status": "412"}, {"status": "200"}], 502, ["error", "error"]),
        ([GOOD], 502, []),
    ],
)
async def test_a_transaction_with_a_failed_entry_fails_and_says_what_was_stored(responses, status, severities):
    reply = httpx2.Response(200, json={"resourceType": "Bundle", "entry": [{"response": one} for one in responses]})
    with pytest.raises(RequestError) as caught:
        require_all_stored(await send_transaction(upstream(lambda _: reply), [CREATE, CREATE], TextWithFiles(b"{}")))
    fault = caught.value.fault
    _, *issues = json.loads(fault.body)["issue"]
    assert (fault.status, [one["severity"] for one in issues], b"HIV" in fault.body) == (status, severities, False)
    for response, issue in zip(responses, issues, strict=False):
        if response == {"status": "500"}:
            assert "Look for the record before you send it again" in issue["details"]["text"]
    assert [one["expression"] for one in issues] == [[f"Bundle.entry[{place}]"] for place in range(len(issues))]
