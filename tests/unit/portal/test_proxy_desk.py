"""The desk registers a parent only together with a second organisation, and only as its clerk asked."""

import datetime
from dataclasses import replace

import pytest
import trio

from p2pledger.client.drafts import Draft
from p2pledger.custodian.consents.proxy_changes import ProxyChanges
from p2pledger.custodian.service.database import Tables
from p2pledger.health.consent import proxies
from p2pledger.health.consent.proxies import DeceasedMark
from p2pledger.network.certificates import make_certificate
from p2pledger.portal.staff.desk import DeskConsole
from p2pledger.portal.staff.proxy_desk import ProxyDesk, WitnessAnswer, _birthday
from p2pledger.primitives.errors import InvalidInput, Rejected
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.records.wire.proxy_wire import CosignProxyChange
from p2pledger.records.wire.service import vault_port
from p2pledger.wallet.keyring import OrganisationWallet
from tests.support.ledger.ledger import key
from tests.unit.portal.test_meeting_patients import call
from tests.unit.portal.test_staff_server import consoles_in

DOCUMENT = "ab" * 32


async def desks_of_others(consoles, changes, nursery):
    """Return the desks of the second and third member, which reach the first one's vault."""
    place, vault = consoles.place, key("vault")
    port = vault_port(vault, make_certificate(vault), place.chain.chain, {}, lambda _, asked: changes.answer(asked))
    address = VaultAddress("City Hospital", "127.0.0.1", await nursery.start(port.serve, "127.0.0.1", 0), vault.public)

    def desk_of(home):
        wallet = OrganisationWallet.load(home.card.organisation, home.layout.office)
        ledger, tables = (
            place.running.ledger.as_account(wallet.account),
            Tables(home.layout.office_tables, wallet.custodian),
        )
        employer = replace(
            consoles.routes.sessions.employer, ledger=lambda: ledger, wallet=lambda: wallet, tables=tables
        )
        return ProxyDesk(
            DeskConsole(employer, consoles.routes.documents.vault), {place.home.card.organisation: address}
        )

    return [desk_of(home) for home in place.homes[1:3]]


@pytest.mark.slow
async def test_a_parent_is_registered_and_removed_with_the_witness_that_was_asked(tmp_path):
    async with consoles_in(tmp_path, rules=3) as consoles, trio.open_nursery() as nursery:
        place, employer = consoles.place, consoles.routes.sessions.employer
        changes = ProxyChanges(employer.tables, employer.ledger, employer.wallet)
        witness, bystander = await desks_of_others(consoles, changes, nursery)
        desk, doctor = await consoles.approved("clerk"), await consoles.approved("dr-weber")
        parent, own = place.enrol("mother").did, place.home.card.organisation.hex()
        for number in ("child", "aunt"):
            await call(*desk, "desk/enrol", patient=number)
        form = {"patient": "child", "proxy": parent.hex(), "kind": "parent", "until": "2099-01-01"}
        form |= {"witness": place.homes[1].card.organisation.hex(), "document": DOCUMENT}

        async def asks(**changed):
            return await call(*desk, "desk/ask-witness", form=form | changed)

        async def states():
            return [one["state"] for one in (await call(*desk, "desk/proxies", patient="child")).json()["changes"]]

        async def answers(document=DOCUMENT):
            (shown,), _ = await witness.to_witness()
            await witness.witness(WitnessAnswer(own, shown.digest, document))

        body = {"patient": "child", "form": form, "id": "0" * 32}
        body["answer"] = {"custodian": own, "digest": DOCUMENT, "document": None}
        for path in ("proxies", "ask-witness", "withdraw-proxy", "to-witness", "witness"):
            assert (await call(*doctor, f"desk/{path}", **body)).status_code == 403
        wrong = {"witness": own, "proxy": "aunt", "until": "2001-01-01", "kind": "end", "patient": parent.hex()}
        for (field, value), reason in zip(
            wrong.items(), ("another", "joined", "future", "not act", "same"), strict=True
        ):
            assert reason in (await asks(**{field: value})).text

        assert (await asks()).is_success and await bystander.to_witness() == ([], [])
        await answers(None)
        assert await states() == ["declined"] and await witness.to_witness() == ([], [])
        await asks()
        (shown,), _ = await witness.to_witness()
        child, cosign = bytes.fromhex(shown.pid), bytes.fromhex(shown.id)
        ((stored, _),) = await changes.of_patient(child)

        def drafted(by, *operations, is_signed=True):
            account, cosigner = by.desk.employer.wallet().account, employer.wallet().account.public
            draft = Draft.new(place.chain.chain, account.public, 1, place.chain.now_ms, operations, [cosigner])
            return CosignProxyChange(cosign, (draft.signed(account) if is_signed else draft).dump())

        grant = stored.change.operation
        more = drafted(witness, grant, DeceasedMark(child, True, stored.change.document))
        for request in (drafted(bystander, grant), drafted(witness, grant, is_signed=False), more):
            with pytest.raises(Rejected, match="only cosigns"):
                await changes.answer(request)
        with pytest.raises(InvalidInput, match="not the file"):
            await answers("cd" * 32)
        assert proxies.proxy_of(child, parent, place.chain.state) is None

        await answers()
        assert proxies.proxy_of(child, parent, place.chain.state).terms == grant and await states() == ["done"]
        assert "already acts" in (await asks()).text
        with pytest.raises(Rejected, match="has been answered"):
            await changes.answer(drafted(witness, grant))
        await asks(kind="end")
        (shown,), _ = await witness.to_witness()
        await call(*desk, "desk/withdraw-proxy", id=shown.id)
        with pytest.raises(InvalidInput, match="withdrawn"):
            await witness.witness(WitnessAnswer(own, shown.digest, DOCUMENT))
        await asks(kind="end")
        await answers()
        assert proxies.proxy_of(child, parent, place.chain.state).ended is not None
        nursery.cancel_scope.cancel()


def test_a_child_comes_of_age_on_her_birthday_or_the_day_after_a_missing_one():
    days = [_birthday(born, 18) for born in ("2012-07-31", "2012-02-29", "2012-07", None)]
    assert days == [datetime.date(2030, 7, 31), datetime.date(2030, 3, 1), None, None]
