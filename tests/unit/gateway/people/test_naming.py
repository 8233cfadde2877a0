"""Objections, blocks and logs stay with their people when a server moves or an account changes its name."""

import dataclasses
from contextlib import asynccontextmanager

import httpx2
import pytest
import trio
from msgspec.structs import replace

from p2pledger.custodian.checks.identities import check_people
from p2pledger.custodian.staff.identity_rows import enrolment_of
from p2pledger.demo.gateway import served
from p2pledger.demo.issuer import Issuer
from p2pledger.demo.r4_server import BASE, R4Server
from p2pledger.gateway.serve import public_app
from p2pledger.gateway.wiring import open_gateway
from p2pledger.health.consent.blocks import ReaderBlock
from p2pledger.primitives.errors import ConfigError
from tests.unit.gateway.enrolling import MRN, hospital_in, peer_activity, person
from tests.unit.gateway.operations.test_subscription_store import Subscriber, subscribe
from tests.unit.gateway.people.test_restored_patients import Restorable
from tests.unit.gateway.place import AUDIENCE, ids, observation

pytestmark = pytest.mark.slow
ROLES = "auditor", "physician"


def changed(place, section, **values):
    config = place.setup.config
    return dataclasses.replace(
        place.setup, config=replace(config, **{section: replace(getattr(config, section), **values)})
    )


@asynccontextmanager
async def restarted(setup):
    """Yield a function that returns the status of a search, or the reason why the gateway refuses to start."""
    async with open_gateway(setup) as running:
        try:
            await running.directory.naming.require()
        except ConfigError as error:
            yield str(error)
            return
        http = httpx2.AsyncClient(transport=httpx2.ASGITransport(public_app(setup, running)))

        async def status(patient, token):
            url = f"{setup.config.base}/Observation?patient={patient}"
            return (await http.get(url, headers={"Authorization": f"Bearer {token}"})).status_code

        yield status


async def naming(hospital, *words, expect=0):
    return await hospital.command("naming", *words, "--home", hospital.place.home.layout.root, expect=expect)


def did_of(place, subject):
    with place.tables.reading() as rows:
        return enrolment_of(rows, subject).did


async def block_weber(place):
    ann, _ = place.patient("ann", observation("a")), place.patient("ben", observation("b"))
    assert (await place.get("Observation?patient=ben")).status_code == 200
    place.submit(ann, ReaderBlock(bytes(16), ann.did, "patient", "person", did_of(place, "dr-weber"), 2**50))


async def test_an_objection_survives_a_move_of_the_server_with_or_without_its_ids(tmp_path, monkeypatch):
    async with hospital_in(tmp_path, monkeypatch) as hospital, trio.open_nursery() as nursery:
        place, other = hospital.place, R4Server()
        hospital.has("ann", "ben")
        await hospital.directory("object", "ann", *hospital.form())
        old, token = place.setup.people, place.issuer.token("dr-weber", "user/*.rs")
        for name, number in (("ann", "ben"), ("ben", "ann")):
            other.put(person(number) | {"id": name}), other.put(peer_activity(name))
        moved, renumbered = [await served(nursery, one.app()) + BASE for one in (place.behind, other)]

        async with restarted(changed(place, "overlay", upstream=moved)) as refusal:
            assert f'overlay.people = "{old}"' in refusal
        async with restarted(changed(place, "overlay", upstream=moved, people=old)) as status:
            assert [await status(name, token) for name in ("ann", "ben")] == [403, 200]
        async with restarted(changed(place, "overlay", upstream=renumbered, people=old)) as refusal:
            assert "2 of 2 known patient ids" in refusal
        await naming(hospital, "add-server", renumbered, "--record-numbers", MRN, "--same-record-ids")
        async with restarted(changed(place, "overlay", upstream=renumbered)) as status:
            assert [await status(name, token) for name in ("ann", "ben")] == [200, 403]
        assert len(hospital.log("ann")) == 2 and renumbered in (await naming(hospital, "show")).stdout
        nursery.cancel_scope.cancel()


async def test_a_doctor_keeps_identity_and_block_at_a_new_provider(tmp_path, monkeypatch):
    async with hospital_in(tmp_path, monkeypatch) as hospital, trio.open_nursery() as nursery:
        place = hospital.place
        await block_weber(place)
        did, issuer = did_of(place, "dr-weber"), Issuer(AUDIENCE, place.setup.now_s)
        issuer.url = await served(nursery, issuer.app())
        setup = changed(place, "tokens", issuer=issuer.url, subject_claim="oid")
        async with restarted(setup) as refusal:
            assert "naming sign-in" in refusal
        for new, status in (("#N/A", 2), ("0f-1", 0)):
            (table := tmp_path / "accounts.csv").write_text(f"old,new\ndr-weber,{new}\n")
            await naming(
                hospital,
                "sign-in",
                "--issuer",
                issuer.url,
                "--subject-claim",
                "oid",
                "--accounts",
                table,
                expect=status,
            )
        place.staff("0f-1,physician,")
        async with restarted(setup) as status:
            assert [await status(name, issuer.token("x", "user/*.rs", oid="0f-1")) for name in ("ann", "ben")] == [
                403,
                200,
            ]
        assert did_of(place, "0f-1") == did
        nursery.cancel_scope.cancel()


async def test_a_renamed_doctor_stays_blocked_and_the_next_holder_of_the_name_is_not(tmp_path, monkeypatch):
    async with hospital_in(tmp_path, monkeypatch) as hospital:
        place = hospital.place

        async def statuses(who):
            place.chain.now_ms += 61_000
            place.chain.tick()
            return [(await place.get(f"Observation?patient={name}", who)).status_code for name in ("ann", "ben")]

        async def findings():
            return [one.reason for one in (await check_people(place.home, None, place.chain.now_ms)).findings]

        await block_weber(place)
        did = did_of(place, "dr-weber")
        (place.home.layout.root / "staff.csv").symlink_to(place.folder / "staff.csv")
        await naming(hospital, "rename", "dr-weber", "dr-rossi")
        place.staff("dr-weber,physician,", "dr-rossi,physician,")
        assert (await statuses("dr-rossi"), await statuses("dr-weber")) == ([403, 200], [403, 403])
        assert "no access" in (await findings())[0] and "IN DOUBT" in (await naming(hospital, "accounts")).stdout
        await naming(hospital, "retire", "dr-weber")
        assert (await statuses("dr-weber"), await findings()) == ([200, 200], [])
        assert did_of(place, "dr-rossi") == did != did_of(place, "dr-weber")

        with monkeypatch.context() as release_0_4_0:  # It derives the keys from the name in the token.
            release_0_4_0.setattr(place.running.directory.staff, "_naming", None)
            assert (await statuses("dr-rossi"), await statuses("dr-weber")) == ([403, 200], [403, 403])
        assert await statuses("dr-rossi") == [403, 200] and did_of(place, "dr-rossi") == did


def later(place):
    place.chain.now_ms += 61_000
    place.chain.tick()


async def test_subscriptions_exports_and_uploads_belong_to_the_person_and_not_to_the_name(tmp_path, monkeypatch):
    async with hospital_in(tmp_path, monkeypatch) as hospital, (subscriber := Subscriber()).listens(hospital.place):
        place = hospital.place

        def lists(**numbers):
            rows = [f"{role}-{name},{role},,{role}{number}" for name, number in numbers.items() for role in ROLES]
            (place.folder / "staff.csv").write_text("\n".join(["subject,role,until,permanent id", *rows]) + "\n")
            later(place)

        async def owned(name):
            doctor = place.token(f"physician-{name}", "user/*.cruds")
            content = [{"attachment": {"url": f"Binary/{upload}"}}]
            letter = {"resourceType": "DocumentReference", "subject": {"reference": "Patient/ann"}, "content": content}
            return [
                bool(ids(await place.get("Subscription", f"auditor-{name}"))),
                (await place.http.get(job, headers=doctor)).is_success,
                (await place.http.post(f"{place.url}/DocumentReference", headers=doctor, json=letter)).is_success,
            ]

        place.patient("ann", observation("a"))
        lists(old=1, gone=3)
        for who in ("auditor-old", "auditor-gone"):
            assert (await subscribe(place, who, "Consent")).status_code == 201
        doctor = place.token("physician-old", "user/*.cruds")
        started = await place.http.get(f"{place.url}/Patient/ann/$export", headers=doctor | {"Prefer": "respond-async"})
        sent = await place.http.post(f"{place.url}/Binary", headers=doctor | {"Content-Type": "a/b"}, content=b"x")
        job, upload = started.headers["content-location"], sent.json()["id"]
        while (await place.http.get(job, headers=doctor)).status_code == 202:
            await trio.sleep(0.05)

        lists(old=2)  # The holder is in doubt.
        assert await owned("old") == [False] * 3
        for role in ROLES:
            await naming(hospital, "rename", f"{role}-old", f"{role}-new")
        await naming(hospital, "retire", "auditor-gone")
        lists(new=1, old=2, gone=4)
        assert (await owned("old"), await owned("new")) == ([False] * 3, [True] * 3)
        place.consent("ann")
        await place.running.subscription_sender.notify_once()
        kept = await place.running.subscription_sender.subscriptions.all()
        assert (subscriber.heard, [one.subject for one in kept if not one.is_over]) == ([b""], ["auditor-new"])


@pytest.mark.parametrize("is_in_backup", [True, False])
async def test_a_restore_neither_frees_a_renamed_doctor_nor_gives_his_past_away(tmp_path, monkeypatch, is_in_backup):
    async with hospital_in(tmp_path, monkeypatch) as hospital:
        place, city = hospital.place, Restorable(hospital, tmp_path)

        async def statuses(*people):
            later(place)
            paths = [f"Observation?patient={name}" for name in ("ann", "ben")]
            return [[(await place.get(path, who)).status_code for path in paths] for who in people]

        async def rename():
            await naming(hospital, "rename", "dr-weber", "dr-rossi")
            await naming(hospital, "retire", "dr-weber")
            place.staff("dr-weber,physician,", "dr-rossi,physician,", "dr-new,physician,")
            assert await statuses("dr-rossi", "dr-weber") == [[403, 200], [200, 200]]
            return did_of(place, "dr-rossi"), did_of(place, "dr-weber")

        (place.home.layout.root / "staff.csv").symlink_to(place.folder / "staff.csv")
        ann, _ = place.patient("ann", observation("a")), place.patient("ben", observation("b"))
        city.back_up()
        await statuses("dr-weber")
        place.submit(ann, ReaderBlock(bytes(16), ann.did, "patient", "person", did_of(place, "dr-weber"), 2**50))
        if is_in_backup:
            city.back_up()
        dids = await rename()
        city.restore(), city.compare()
        assert await statuses("dr-rossi", "dr-weber", "dr-new") == [[403, 403], [403, 403], [200, 200]]
        assert "2 staff accounts" in (await check_people(place.home, None, place.chain.now_ms)).findings[0].reason
        assert await rename() == dids
        city.back_up(), city.restore(), city.compare()
        assert await statuses("dr-rossi", "dr-weber") == [[403, 200], [200, 200]]
