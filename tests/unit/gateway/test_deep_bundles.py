"""A transaction that can be parsed, but is nested too deeply to be walked, is the client's fault."""

import pytest

from p2pledger.gateway.writes import documents, sent_bundles
from p2pledger.service.http.errors import RequestError

BUNDLE = b"""{"resourceType": "Bundle", "type": "transaction", "entry": [{
    "fullUrl": "List/1", "request": {"method": "POST", "url": "List"},
    "resource": {"resourceType": "List", "code": {"coding": [{"code": "submissionset"}]}}}]}"""


async def test_it_is_refused_as_malformed(monkeypatch):
    def overflow(_):  # The depths at which only the walk fails depend on the version of Python.
        raise RecursionError

    for module in (documents, sent_bundles):
        monkeypatch.setattr(module, "objects_in", overflow)
    with pytest.raises(RequestError) as renamed:
        sent_bundles.with_temporary_ids(BUNDLE)
    with pytest.raises(RequestError) as submitted:
        await documents.submission(BUNDLE, {}, None, ())
    assert renamed.value.fault is submitted.value.fault is sent_bundles.MALFORMED_BUNDLE
