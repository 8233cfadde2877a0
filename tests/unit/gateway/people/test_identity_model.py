"""Admissions, merges, separations, imports, claims and objections in any order, through ADT, FHIR and commands.

The model knows who each record really is. The hospital makes the usual mistakes: placeholders, mistyped national
numbers, a record number on a second Patient, and merges of two people, which are refused or undone. After every step,
two people share no identity, a patient who has objected is shown under none of the records that the hospital has merged
with hers, and everybody else is shown.
"""

import json
import math
import re
from dataclasses import dataclass, field
from random import Random

import pytest

from p2pledger.custodian.adt.mllp import Frame
from p2pledger.custodian.adt.receiver import Receiver
from p2pledger.custodian.patients import enrolment
from p2pledger.custodian.patients.index import PeopleTable
from p2pledger.gateway.people import changed_links
from p2pledger.home.config import AdtSection
from p2pledger.wallet.keyring import Wallet
from tests.support.custodian.adt_feed import message, pid
from tests.unit.gateway.enrolling import MRN, Hospital, hospital_in, link, peer_activity, person
from tests.unit.gateway.place import ids

NATIONAL = "urn:example:national"
PEOPLE = {"a1": "Ott^Ann", "a2": "Ott^Ann", "a3": "Ott^Ann", "b1": "Roth^Bert", "b2": "Roth^Bert", "c1": "Vos^Cem"}
"""The name on each record. Its first letter says who it is."""
SERVER_MERGES = ("survivor's link", "duplicate's link", "link by number", "old number", "duplicate's link by number")


@dataclass
class Model:
    hospital: Hospital
    random: Random
    steps: list[str] = field(default_factory=list)
    national: dict[str, str] = field(default_factory=dict)
    """The records that exist, with the national number that somebody has typed into each."""
    on_server: dict[str, dict] = field(default_factory=dict)
    retired: set[str] = field(default_factory=set)
    follows: set[tuple[str, str]] = field(default_factory=set)
    """Pairs of a record and another whose objections must hold for it."""
    objectors: set[str] = field(default_factory=set)
    with_wallet: set[str] = field(default_factory=set)
    admitted: set[str] = field(default_factory=set)

    async def announce(self, event, *segments, may_fail=False):
        settings, place = AdtSection(systems={"CITY": MRN, "NATION^NI": NATIONAL}), self.hospital.place
        receiver = Receiver(settings, self.hospital.registry, place.tables)
        text = message(event, *segments, msh10=str(len(self.steps) + 1))
        is_accepted = b"MSA|AA" in await receiver.answer(Frame(text.encode()))
        assert is_accepted or may_fail, self.steps
        return is_accepted

    def numbers(self, name):
        both = [f"{name}^^^CITY^MR", f"{self.national[name]}^^^NATION^NI"]
        return "~".join(self.random.sample(both, 2))

    def segment(self, name):
        return pid(self.numbers(name), name=PEOPLE[name], born=f"19{ord(name[0]) - 30}0101")

    def publish(self, name, **more):
        numbers = [{"system": NATIONAL, "value": self.national[name]}, {"system": MRN, "value": name}]
        self.on_server[name] = person(name) | {"identifier": numbers + more.pop("old", [])} | more
        self.hospital.place.behind.put(self.on_server[name])
        self.hospital.place.behind.put(peer_activity(name))

    def pick(self, names):
        return self.random.choice(sorted(names)) if names else None

    def pair(self, *, is_one_person):
        living = sorted(self.national.keys() - self.retired)
        return self.pick([(x, y) for x in living for y in living if x != y and (x[0] == y[0]) == is_one_person])

    def named(self, name):
        return f"Patient/{name}" if name in self.on_server else f"{MRN}|{name}"

    # Each step returns what it did, or nothing if it cannot be taken now.

    async def arrive(self):
        if (name := self.pick(PEOPLE.keys() - self.national.keys())) is None:
            return None
        self.national[name] = self.random.choice([f"ID-{name[0]}", "ID-a", "ID-b", "999999999"])
        ways = self.random.sample(["ADT", "FHIR"], self.random.randint(1, 2))
        for way in ways:
            if way == "ADT":
                await self.announce("A01", self.segment(name))
                self.admitted.add(name)
            else:
                self.publish(name)
                await self.hospital.pulses(name)
        return name, self.national[name], *ways

    async def reach_the_server(self):
        if (name := self.pick(self.national.keys() - self.on_server.keys() - self.retired)) is not None:
            self.publish(name)
        return name

    async def list_a_number_again(self):
        """Put a record's number on a further Patient, of hers or of somebody else, and then delete that Patient."""
        if (name := self.pick(self.admitted - self.retired - self.with_wallet)) is None:
            return None
        behind, copy, who = self.hospital.place.behind, f"copy{len(self.steps)}", self.pick(PEOPLE)
        if name not in self.on_server and who[0] == name[0]:
            return None  # That would be her own first Patient.
        family, given = PEOPLE[who].split("^")
        details = {"name": [{"family": family, "given": [given]}], "birthDate": f"19{ord(who[0]) - 30}-01-01"}
        behind.put(peer_activity(copy))
        if self.random.random() < 0.5:
            behind.put({"resourceType": "Patient", "id": copy, **details})
            await self.hospital.pulses(copy)
        behind.put(person(name) | {"id": copy, **details})
        is_shown = (await self.hospital.pulses(copy)).status_code == 200
        assert self.hospital.pid(copy) != self.pid(name), self.steps
        if self.is_closed(name) and (who[0] == name[0] or name not in self.on_server):
            assert not is_shown, f"{copy} of {name} after {self.steps}"
        del behind.records["Patient", copy]
        return name, who

    async def object(self):
        own_keys = {one[0] for one in self.with_wallet}  # The desk then takes no form of hers.
        if (name := self.pick({one for one in self.national if one[0] not in own_keys} - self.retired)) is not None:
            await self.hospital.directory("object", self.named(name), *self.hospital.form())
            self.objectors.add(name)
        return name

    async def merge(self):
        if (pair := self.pair(is_one_person=True)) is None:
            return None
        survivor, duplicate = pair
        is_free = {*pair} <= self.on_server.keys() and not any(self.is_linking(one) for one in pair)
        how = self.random.choice(["ADT", "desk", *SERVER_MERGES * is_free])
        if how == "ADT":
            await self.announce("A40", self.segment(survivor), f"MRG|{self.numbers(duplicate)}")
        elif how == "desk":
            await self.hospital.directory("merge", *map(self.named, pair))
        else:
            self.merge_on_server(survivor, duplicate, how)
        self.follows |= {pair} if how in SERVER_MERGES else {pair, pair[::-1]}
        return *pair, how

    def is_linking(self, name):
        return "link" in self.on_server[name] or len(self.on_server[name]["identifier"]) > 2

    def merge_on_server(self, survivor, duplicate, how):
        number = {"system": MRN, "value": duplicate}
        self.retired.add(duplicate)
        if how == "duplicate's link":
            self.publish(duplicate, link=[link("replaced-by", survivor)])
            return
        if how == "duplicate's link by number":
            link_by_number = {"type": "replaced-by", "other": {"identifier": {"system": MRN, "value": survivor}}}
            self.publish(duplicate, link=[link_by_number], **self.hospital.just_changed())
            return
        by_number = {"type": "replaces", "other": {"identifier": number}}
        links = {"survivor's link": [link("replaces", duplicate)], "link by number": [by_number]}.get(how)
        self.publish(survivor, **({"link": links} if links else {"old": [number | {"use": "old"}]}))
        if how == "old number" or self.random.random() < 0.5:
            del self.hospital.place.behind.records["Patient", duplicate], self.on_server[duplicate]

    async def lose_the_link(self):
        if (name := self.pick([one for one in self.on_server if self.is_linking(one)])) is not None:
            self.publish(name)
        return name

    async def merge_two_people_and_undo_it(self):
        if (pair := self.pair(is_one_person=False)) is None:
            return None
        first, second = (self.national[one] for one in pair)
        has_other_number = first != second and "999999999" not in (first, second)
        if not await self.announce("A24", *map(self.segment, pair), may_fail=True):
            assert any(self.national[one] != "999999999" for one in pair), self.steps
            return *pair, "refused"
        holders = [PeopleTable(self.hospital.place.tables).find(NATIONAL, one) for one in (first, second)]
        assert not has_other_number or [one and one.pid for one in holders] != [*map(self.pid, pair)], self.steps
        if self.random.random() < 0.5:
            await self.announce("A37", *map(self.segment, pair))
        else:
            await self.hospital.directory("separate", *map(self.named, pair))
        return pair

    async def import_a_wallet(self):
        if (name := self.pick(self.national.keys() - self.retired - self.with_wallet)) is None:
            return None
        place, old = self.hospital.place, self.pid(name).hex()
        keys = Wallet(name.encode() * 16).at(place.home.card.organisation)
        place.submit(keys, keys.registration("patient", bytes(32)), cosigned=True)
        rows = [(MRN, name), *[(place.running.directory.people, name)] * (name in self.on_server)]
        table = place.folder / "people.csv"
        table.write_text("system,value,pid\n" + "".join(f"{system},{name},{keys.did.hex()}\n" for system, _ in rows))
        command = ("identity", "import-identifiers", table, "--home", place.home.layout.root, *self.hospital.node)
        await self.hospital.command(*command, expect=2)
        await self.hospital.directory("merge", keys.did.hex(), old)
        await self.hospital.command(*command)
        self.with_wallet.add(name)
        return name

    async def claim(self):
        place = self.hospital.place
        if (name := self.pick({one for one in self.national if one[0] == "c"} - self.with_wallet)) is None:
            return None
        (issued,) = json.loads((await self.hospital.directory("claim-code", self.named(name))).stdout)
        wallet = place.folder / name / "wallet"
        await self.hospital.command("wallet", "init", wallet, "--no-passphrase")
        place.chain.tick()
        place.chain.tick()
        own = ["--wallet", wallet, "--genesis", place.home.layout.genesis, *self.hospital.node]
        await self.hospital.command("wallet", "claim", issued["code"], *own)
        self.with_wallet.add(name)
        return name

    # The checks

    def pid(self, name):
        return PeopleTable(self.hospital.place.tables).find(MRN, name).pid

    def is_closed(self, name):
        found = [name]
        for one in found:
            found += [source for heir, source in self.follows if heir == one and source not in found]
        return not self.objectors.isdisjoint(found)

    async def check(self):
        for name in sorted(self.on_server.keys() - self.retired):
            answer = await self.hospital.pulses(name)
            shown = ids(answer) if answer.status_code == 200 else []
            assert all(re.fullmatch(f"pulse-{name[0]}.", one) for one in shown), f"{name} after {self.steps}"
            if self.is_closed(name):
                assert f"pulse-{name}" not in shown, f"{name} after {self.steps}"
            elif not any(one[0] == name[0] for one in self.objectors):
                assert f"pulse-{name}" in shown, f"{name} after {self.steps}: {answer.text}"
        pids = [self.pid(name) for name in self.national]
        assert len({*pids}) == len(pids), self.steps


async def run(hospital, seed, steps):
    model = Model(hospital, Random(seed))
    choices = [model.arrive] * 4 + [model.merge] * 4 + [model.object, model.reach_the_server] * 2
    choices += [model.lose_the_link] * 2 + [model.merge_two_people_and_undo_it, model.import_a_wallet, model.claim]
    for step in [*model.random.choices(choices, k=steps), *[model.list_a_number_again] * 4]:
        if (done := await step()) is not None:
            model.steps.append(f"{step.__name__} {done}")
            await model.check()


@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(0, marks=pytest.mark.smoke),
        *(pytest.param(one, marks=pytest.mark.extended("privacy")) for one in range(1, 25)),
    ],
)
async def test_two_people_never_share_an_identity_and_no_objection_is_lost(tmp_path, monkeypatch, seed):
    # The model has no outages, and on a busy machine a slow write or search would count as one.
    monkeypatch.setattr(enrolment, "_WRITE_S", math.inf)
    monkeypatch.setattr(changed_links, "_WAIT_S", math.inf)
    async with hospital_in(tmp_path, monkeypatch, rules=3 + seed % 2) as hospital:
        await run(hospital, seed, 30)
