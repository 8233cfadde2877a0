"""The desk records who has signed a paper consent, and is told if a proxy's limit narrows it."""

import json

import pytest

from p2pledger.health.consent.proxies import ProxyGrant
from p2pledger.health.consent.proxy_limits import ProxyLimit
from p2pledger.wallet.keyring import OrganisationWallet
from tests.support.ledger.ledger import hash32
from tests.unit.gateway.enrolling import hospital_in

pytestmark = pytest.mark.slow


async def test_a_form_that_a_limited_parent_may_have_signed_is_narrowed_with_a_warning(tmp_path, monkeypatch):
    async with hospital_in(tmp_path, monkeypatch, rules=4, node_rules=4) as hospital:
        place = hospital.place
        hospital.has("ann")
        await hospital.pulses("ann")
        pid, mother, other = hospital.pid("ann"), place.patient("mother").did, place.homes[1]
        custodian = place.running.ledger.as_account(place.organisation.account)
        await custodian.submit(
            ProxyGrant(pid, mother, "parent", ("consent",), 0, 2**50, hash32("certificate")),
            ProxyLimit(pid, mother, "withheld"),
            cosigners=[OrganisationWallet.load(other.card.organisation, other.layout.office).account],
        )
        for options, expected in (
            (["--sensitive"], ("patient", None, False)),
            (["--sensitive", "--signed-by", "proxy"], ("proxy", (), True)),
            (["--sensitive", "--signed-by", "parent"], ("proxy", (), True)),
            (["--signed-by", "proxy"], ("proxy", (), False)),
        ):
            done = await hospital.directory("consent", "Patient/ann", "--purpose", "TREAT", *options, *hospital.form())
            stored = {one.terms.consent_id.hex(): one.terms for one in await custodian.consents(pid)}
            terms = stored[json.loads(done.stdout)["consent"]]
            assert (terms.capacity, terms.labels, "opens no sensitive records" in done.stderr) == expected
