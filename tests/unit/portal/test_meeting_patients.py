"""The desk console, the consulting room's code and emergency devices, over a chain in memory."""

from pathlib import Path

import httpx2
import pytest
from msgspec.structs import replace

from p2pledger.client.drafts import Draft
from p2pledger.client.encryption import seal_to
from p2pledger.custodian.consents.cards import Cards
from p2pledger.custodian.consents.reader_notes import ReaderNotes
from p2pledger.custodian.patients.admissions import Admissions
from p2pledger.custodian.patients.details import Demographics, PatientRecord
from p2pledger.custodian.patients.enrolment_rows import EnrolmentRows
from p2pledger.custodian.staff.credentials import personal_group
from p2pledger.custodian.wallet_recovery.spare_keys import SpareKeys
from p2pledger.health import state_keys
from p2pledger.health.consent.blocks import ReaderBlock
from p2pledger.health.enrolment.status import status_of
from p2pledger.health.identity import credentials, directory
from p2pledger.health.identity.directory import KeyRotate
from p2pledger.portal.staff.devices import SHIFT_MS
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import Rejected
from p2pledger.records.wire.portal_wire import ReaderNote
from p2pledger.wallet.claim_codes import ClaimCode
from p2pledger.wallet.consents import grant_consent
from p2pledger.wallet.keyring import PersonKeys
from tests.unit.gateway.place import ids, observation
from tests.unit.portal.test_staff_server import consoles_in

pytestmark = pytest.mark.slow


async def call(browser: httpx2.AsyncClient, device: PersonKeys, path: str, **body: object) -> httpx2.Response:
    return await browser.post(f"/staff/{path}", json={"account": device.account.hex(), **body})


async def test_a_clerk_compares_and_merges_possible_duplicates(tmp_path: Path) -> None:
    async with consoles_in(tmp_path, rules=3) as consoles:
        desk, doctor = await consoles.approved("clerk"), await consoles.approved("dr-weber")
        with consoles.place.tables.transaction() as rows:
            admissions = Admissions(EnrolmentRows(rows, consoles.place.organisation.custodian))
            person = Demographics("Ott, Ann", "1980-03-14")
            pids = [admissions.admit(PatientRecord([("urn:mrn", one)], person)).hex() for one in "123"]
        decision = {"pids": pids[:2], "isSame": True}
        assert [(await call(*doctor, f"desk/{path}", **decision)).status_code for path in ("reviews", "decide")] == [
            403
        ] * 2
        listed = (await call(*desk, "desk/reviews")).json()
        assert listed["total"] == 2 and {one["name"] for one in listed["rows"][0]["records"]} == {"Ott, Ann"}
        assert (await call(*desk, "desk/decide", pids=pids[1:], isSame=True)).status_code == 400
        assert (await call(*desk, "desk/decide", **decision)).json() == {"needsForm": False}
        await call(*desk, "desk/decide", pids=pids[::2], isSame=False)
        assert (await call(*desk, "desk/reviews")).json()["total"] == 0
        merged = status_of(bytes.fromhex(pids[0]), consoles.place.chain.state).merged
        assert [one.pid.hex() for one in merged] == [pids[1]]


async def test_a_code_is_issued_only_with_an_approved_clerks_signature(tmp_path: Path) -> None:
    async with consoles_in(tmp_path, rules=3) as consoles:
        (browser, clerk), doctor = await consoles.approved("clerk"), await consoles.approved("dr-weber")
        body = {"patient": "7", "slip": "", "kind": "claim", "draft": "", "signature": "0" * 128}
        for path in ("find", "enrol", "admit", "draft", "issue"):
            for stranger in (doctor, (browser, consoles.new_key())):
                assert (await call(*stranger, f"desk/{path}", **body)).status_code == 403
        assert (await call(browser, clerk, "visit/begin")).status_code == 403
        assert (await call(browser, clerk, "desk/find", patient=" ")).status_code == 400
        assert (await call(browser, clerk, "desk/find", patient="7")).json()["state"] == "unknown"
        await call(browser, clerk, "desk/enrol", patient="7")
        assert (await call(browser, clerk, "desk/find", patient="7")).json()["state"] == "unclaimed"
        assert "not allowed" in (await call(browser, clerk, "desk/draft", patient="7", kind="recovery")).text
        slip = encode(consoles.slip(consoles.new_key(), kind="patient")).hex()
        assert "already has a record" in (await call(browser, clerk, "desk/admit", patient="7", slip=slip)).text

        drafted = (await call(browser, clerk, "desk/draft", patient="7", kind="claim")).json()
        where = state_keys.claim_code(ClaimCode.parse(drafted["codes"][0]).signing.public)
        for signer in (doctor[1], clerk):
            signature = signer.signing.sign(Draft.load(drafted["draft"]).body_bytes).hex()
            answer = await call(browser, clerk, "desk/issue", draft=drafted["draft"], signature=signature)
            assert answer.is_success == (consoles.place.chain.state.get(where) is not None) == (signer is clerk)


async def test_a_second_factor_admits_an_emergency_device_for_one_shift(tmp_path: Path) -> None:
    async with consoles_in(tmp_path) as consoles:
        place, device = consoles.place, consoles.new_key()
        browser = await consoles.signed_in("dr-weber")
        await consoles.offer(browser, device)
        assert (await call(browser, device, "shift")).status_code == 403
        (place.folder / "staff.csv").write_text("subject,role,until,emergency\ndr-weber,physician,,ward\n")
        consoles.provider.claims = {"amr": ["pwd"]}
        assert "second factor" in (await call(await consoles.signed_in("dr-weber"), device, "shift")).text
        assert not consoles.may_act(device)

        assert (await call(browser, device, "shift")).is_success and consoles.may_act(device)
        place.chain.now_ms += SHIFT_MS + 60_000
        place.chain.tick()
        (credential,) = credentials.credentials_of(device.did, place.chain.state)
        assert not credential.is_valid(place.chain.now_ms)
        await consoles.routes.devices.check()
        assert not consoles.may_act(device)


async def test_a_consent_and_a_block_follow_the_person_from_the_console_to_the_gateway(tmp_path: Path) -> None:
    async with consoles_in(tmp_path, rules=3) as consoles:
        place, (_, laptop) = consoles.place, await consoles.approved("dr-weber")
        weber = personal_group(place.organisation.custodian, "dr-weber")
        for name in ("ann", "bea"):
            patient = place.patient(name, observation(f"of-{name}"))
            grant, card = grant_consent(patient, weber, (), ("TREAT",), 0, 2**50, kind="group")
            place.submit(patient, grant)
            await Cards(place.tables, consoles.routes.sessions.employer.ledger).keep(card.dump())
        place.submit(patient, ReaderBlock(bytes(16), patient.did, "patient", "person", laptop.did, 2**50))
        assert ids(await place.get("Observation?patient=ann")) == ["of-ann"]
        assert "of-bea" not in (await place.get("Observation?patient=bea")).text


async def test_the_vault_keeps_only_true_notes_and_the_patients_own_keys(tmp_path: Path) -> None:
    async with consoles_in(tmp_path) as consoles:
        place, ledger = consoles.place, consoles.routes.sessions.employer.ledger
        old, new, custodian = place.patient("ann"), consoles.new_key(), place.organisation.custodian
        card, notes = place.consent("ann"), ReaderNotes(place.tables, ledger)
        note = ReaderNote(card.consent_id, card.actor, None)
        for false in (replace(note, consent_id=bytes(16)), replace(note, actor=replace(card.actor, kind="group"))):
            with pytest.raises(Rejected):
                await notes.keep(old.did, false)
        assert await notes.of(old.did) == (note,)

        async def exchange(device: PersonKeys) -> set[bytes]:
            offered = seal_to(custodian.box.public, encode((device.box.seed, bytes(32))))
            identity = directory.identity_of(old.did, place.chain.state)
            sealed = await SpareKeys(place.tables, ledger, custodian).exchange(identity, offered)
            return set(decode(tuple[bytes, ...], device.box.open(sealed), 1024))

        assert await exchange(old) == {old.box.seed}
        rotation = KeyRotate(old.did, new.account, new.box.public)
        place.chain.run(place.chain.signed(old.signing, rotation, cosigners=[new.signing]))
        assert await exchange(new) == {old.box.seed, new.box.seed}
