"""Permissions and restrictions as a patient types them, under a default policy that allows treatment."""

import json
import re
import shlex
import socket
from itertools import count

import pytest

from p2pledger.cli.consents import signing
from p2pledger.client.drafts import Draft
from p2pledger.custodian.service.database import Tables
from p2pledger.health import state_keys
from p2pledger.health.consent import granting
from p2pledger.health.identity.directory import Identity
from p2pledger.health.protocol_versions import four, three
from p2pledger.health.records.commitments import RecordRef
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import Unavailable
from p2pledger.records.chart_index import ChartIndex, IndexEntry
from p2pledger.wallet import consent_client
from p2pledger.wallet.consents import revoke_consent
from p2pledger.wallet.keyring import OrganisationWallet
from tests.support.client.town import NAMES, run, said, town_in
from tests.support.consents import ANN, DOCTOR, actors, also, consent, data, deny, permit, purposes
from tests.support.health.policy_world import EXAMPLES

pytestmark = pytest.mark.slow
ALLERGY, VISIT, OTHER_VISIT, PSY = "a1" * 16, "b1" * 16, "b2" * 16, "c1" * 16
HOSPITAL, TREAT = "Organization/city", purposes("TREAT")
NUMBERS = count()
DENIED = "DENIED(E_OBJECTION)"


class Patient:
    """A new patient of the first hospital, which employs a doctor and a nurse."""

    def __init__(self, town, staff):
        self.town, self.staff, self.name = town, staff, f"patient{next(NUMBERS)}"
        self.pid, self.options = town.enrol(self.name, "patient"), town.as_person(self.name)
        known = {DOCTOR: staff["physician"], HOSPITAL: town.homes[0].card.organisation.hex()}
        names = {"format": "p2pledger/names/1", "actors": known, "handles": {"encounter/Encounter/private": VISIT}}
        self.names = town.file("names.json", json.dumps(names))

    def types(self, *words, **options):
        return run(*words, *self.options, **options)

    def gets(self, *words):
        return json.loads(self.types(*words, "--output", "json").stdout)

    def imports(self, provision, options=(), **changes):
        file = self.town.file("consent.json", json.dumps(consent(provision, **changes)))
        usual = ("--patient", ANN, "--names", self.names, "--to", self.town.folder / "cards", "--output", "json")
        done = self.types("consent", "import", file, *usual, *options)
        return {**json.loads(done.stdout), "told": done.stderr}

    def grants(self, actor, *options, **more):
        card = self.town.file(f"{next(NUMBERS)}.card")
        words = ("consent", "grant", "--actor", actor, "--purpose=TREAT", "--for=1d", "--everything", "--to", card)
        return card, self.types(*words, *options, **more).stderr

    def is_read_by(self, role, *options):
        words = ("access", "request", "--purpose=TREAT", "--compartment", ALLERGY, *self.town.as_person(role), *options)
        try:
            run(*words, *([] if "--card" in options else ["--pid", self.pid]))
        except AssertionError as error:
            assert "DENIED" in str(error)
            return False
        return True

    def is_asked_for(self, visits, *options, expect=4):
        """Have the doctor ask for one record of each of these visits, and return what he is told."""
        kind = ("allergy", bytes(16), (bytes(16),), (), (bytes(16),))
        entries = (IndexEntry(RecordRef(bytes(16), at), *kind, bytes.fromhex(v), 202401) for at, v in enumerate(visits))
        index = ChartIndex(bytes.fromhex(self.pid), self.town.homes[0].card.organisation, tuple(entries))
        words = ("--index", self.town.file("chart.index", index.dump()), "--all", "--purpose=TREAT", *options)
        return run("record", "ask", *words, *self.town.as_person("physician"), expect=expect).stderr

    def logged(self):
        return [row["answer"].partition(":")[0] for row in self.gets("wallet", "log")]

    def in_force(self):
        return {row["consent"] for row in self.gets("consent", "show") if row["state"].startswith("in force")}


def staffed(rules, factory):
    folder = factory.mktemp("town")
    with pytest.MonkeyPatch.context() as patch, town_in(folder, patch, rules, default_policy="basic-normal") as town:
        staff = {role: town.enrol(role, "practitioner") for role in ("physician", "nurse")}
        for role, did in staff.items():
            run("identity", "credential", "--subject", did, "--role", role, *town.as_organisation())
        yield town, staff


@pytest.fixture(scope="class")
def version_four(tmp_path_factory):
    yield from staffed(four.RULES, tmp_path_factory)


@pytest.fixture(scope="class")
def version_three(tmp_path_factory):
    yield from staffed(three.RULES, tmp_path_factory)


BUT_THE_VISIT = permit(deny(**data("related", "Encounter/private")), **TREAT)
BUT_THE_DOCTOR = permit(deny(**actors(DOCTOR)), **actors(HOSPITAL), **TREAT)


class TestVersionFour:
    @pytest.fixture
    def ann(self, version_four):
        return Patient(*version_four)

    def test_an_excluded_visit_holds_against_an_older_card_and_outlasts_its_permission(self, ann):
        older, _ = ann.grants("role:physician")
        made = ann.imports(BUT_THE_VISIT)
        assert ann.is_read_by("physician", "--card", older, "--encounter", OTHER_VISIT)
        assert not ann.is_read_by("physician", "--card", older, "--encounter", VISIT)
        rows = ann.gets("wallet", "consents")
        assert [row["kind"] for row in rows] == ["permission", "permission", "restriction"]
        assert (rows[2]["what"], rows[2]["made with"]) == ("Restriction: no access to certain visits", made["consent"])
        ended = ann.imports(BUT_THE_VISIT, status="inactive")
        assert ended["ended"] == [made["consent"]] and f"consent revoke {made['restrictions'][0]}" in ended["told"]
        assert not ann.is_read_by("nurse", "--encounter", VISIT)
        for log in ("wallet", "audit"):
            assert f"restriction {made['restrictions'][0]}" in ann.types(log, "log").stdout
        assert "Einschränkungen stand dem entgegen" in ann.types("wallet", "log", "--language=de").stdout

    def test_a_names_file_serves_only_the_chart_that_it_was_written_for(self, ann):
        town = ann.town

        def written(pid, **options):
            words = ("--pid", pid, "--upstream=Encounter/private", *town.as_organisation())
            return run("consent", "names", *words, **options)

        assert "another organisation" in said(written(town.enrol("elsewhere", "patient", NAMES[1]), expect=2))
        hers, his = (json.loads(written(pid).stdout) for pid in (ann.pid, Patient(town, ann.staff).pid))
        old = {key: value for key, value in hers.items() if key != "pid"}
        grant = ("grant", "--actor=role:nurse", "--purpose=TREAT", "--for=1d", "--everything")
        for words in (
            (*grant, "--label=HIV"),
            (*grant, "--except-label=HIV"),
            ("import", town.file("consent.json", json.dumps(consent(BUT_THE_VISIT))), "--patient", ANN),
            ("restrict", "--label=HIV"),
            ("restrict", "--visit=Encounter/private"),
        ):
            before = ann.in_force()
            for names, why in ((his, "another patient"), ({**hers, "pid": 7}, "hexadecimal")):
                file = town.file("wrong.names", json.dumps(names))
                assert why in said(ann.types("consent", *words, "--names", file, expect=2))
            assert ann.in_force() == before
            for names in (old, hers):
                done = ann.types("consent", *words, "--names", town.file("right.names", json.dumps(names)))
                assert ("cannot check" in done.stderr) == (names is old)
        assert not ann.is_read_by("nurse", "--encounter", hers["handles"]["encounter/Encounter/private"])

    @pytest.mark.parametrize(("kind", "capacity"), [("attorney", "proxy"), ("guardian", "guardian")])
    def test_a_proxy_needs_the_patients_names_file_and_not_his_own(self, ann, kind, capacity):
        town, son, until = ann.town, Patient(ann.town, ann.staff), "--until=2040-01-01T00:00:00Z"
        powers = (f"--kind={kind}", "--power=consent", until, "--evidence", "ee" * 32)
        draft, signed = town.file(f"{kind}.draft"), town.file(f"{kind}.signed")
        signers = (*town.as_organisation(), "--with", NAMES[1], "--to", draft)
        run("consent", "proxy", "grant", "--pid", ann.pid, "--proxy", son.pid, *powers, *signers)
        run("tx", "sign", draft, *town.as_organisation(NAMES[1]), "--to", signed)
        run("tx", "submit", signed, *town.as_organisation())
        words = ("consent", "restrict", "--label=HIV", "--for=1d", f"--as={capacity}", "--pid", ann.pid)
        for pid, status in ((son.pid, 2), (ann.pid, 0)):
            file = town.file("proxy.names", run("consent", "names", "--pid", pid, *town.as_organisation()).stdout)
            son.types(*words, "--names", file, expect=status)

    def test_a_names_file_is_written_without_a_node(self, ann):
        with socket.socket() as closed:
            closed.bind(("127.0.0.1", 0))
            node = f"--node=127.0.0.1:{closed.getsockname()[1]}={NAMES[0]}"
            done = run("consent", "names", "--pid", ann.pid, "--home", ann.town.home(), node)
        assert json.loads(done.stdout)["pid"] == ann.pid and "cannot check" in done.stderr

    def test_the_list_of_consents_names_a_ban_on_emergency_access(self, ann):
        assert "Emergency" not in ann.types("consent", "show").stderr
        ann.grants("role:nurse", "--never-break-glass")
        assert "Emergency access is forbidden" in ann.types("consent", "show").stderr

    def test_a_reader_declares_more_when_a_restriction_could_apply(self, ann):
        card, _ = ann.grants("role:physician")
        ann.types("consent", "restrict", "--visit=Encounter/private", "--names", ann.names)
        for visit, status in ((OTHER_VISIT, 0), (VISIT, 4)):
            ann.is_asked_for([visit], "--card", card, expect=status)

    def test_in_a_home_a_denial_is_logged_once_and_does_not_show_what_the_restriction_covers(self, version_four):
        told = []
        for restriction in (("block", "--actor", f"person:{version_four[1]['physician']}"), None):
            ann = Patient(*version_four)
            ann.types("consent", *(restriction or ("restrict", "--visit=Encounter/private", "--names", ann.names)))
            told.append(ann.is_asked_for([VISIT, OTHER_VISIT], "--home", ann.town.home()).splitlines()[1:])
            assert ann.logged() == [DENIED]
        assert told[0] == told[1]
        assert "not asking again" in told[0][0] and "the denial does not say which" in told[0][1]

    def test_in_a_home_the_rest_of_the_chart_stays_readable_even_without_a_prediction(self, ann, monkeypatch):
        def behind(*_):
            raise Unavailable("this node has not caught up with the chain yet")

        ann.types("consent", "restrict", "--visit=Encounter/private", "--names", ann.names)
        ann.is_asked_for([OTHER_VISIT], "--home", ann.town.home(), expect=0)
        monkeypatch.setattr("tests.support.client.town.foreseen", behind)
        monkeypatch.setattr("p2pledger.sdk.record_access._PREDICTION_S_MAX", 0.1)
        ann.is_asked_for([OTHER_VISIT], "--home", ann.town.home(), expect=0)
        assert ann.logged() == [DENIED, "ALLOWED"] * 2

    def test_without_a_home_a_second_request_is_sent_only_if_it_declares_more(self, ann):
        ann.types("consent", "block", "--actor", f"person:{ann.staff['physician']}")
        told = ann.is_asked_for([VISIT])
        assert "use --declare and --name-records" in told and "ask the patient" in told and "fewer" not in told
        assert ann.logged() == [DENIED] * 2
        ann.is_asked_for([VISIT], "--declare", "--name-records")
        ann.is_asked_for([VISIT] * 257, "--declare")  # Too many to name.
        assert ann.logged() == [DENIED] * 4

    def test_with_a_statement_the_reader_is_told_what_to_declare(self, ann):
        ann.types("consent", "restrict", "--visit=Encounter/private", "--names", ann.names)
        first, second = (ann.town.file(f"{next(NUMBERS)}.slip") for _ in range(2))
        told = ann.is_asked_for([OTHER_VISIT], "--slip", first)
        assert "a request with --declare and --name-records may be allowed" in told
        ann.is_asked_for([OTHER_VISIT], "--slip", second, "--declare", "--name-records", expect=0)
        assert ann.logged() == [DENIED, "ALLOWED"]

    def test_the_hospital_except_one_doctor(self, ann):
        made = ann.imports(BUT_THE_DOCTOR)
        (card,) = made["cards"]
        assert "can see whom a restriction names" in made["told"]
        assert ann.is_read_by("nurse", "--card", card, "--label", PSY)
        assert not ann.is_read_by("physician", "--card", card) and not ann.is_read_by("physician")
        overview = ann.types("wallet", "consents", card).stderr
        assert "(Physician), for treatment (TREAT): nothing. Restricted by consent 2." in overview
        words = ("consent", "explain", card, "--pid", ann.pid, *ann.town.as_organisation(), "--output=json", "--reader")
        him, her = (json.loads(run(*words, did).stdout)[0] for did in ann.staff.values())
        assert (him["normal"]["extent"], him["normal"]["limited by"]) == ("none", made["restrictions"])
        assert (her["sensitive"]["extent"], her["normal"]["through"]) == ("all", [made["consent"], "default"])

    def test_she_is_told_what_an_exclusion_leaves_open_for_other_purposes(self, ann):
        heading = "stays open for other purposes:"
        assert heading not in ann.imports(BUT_THE_VISIT)["told"]
        ann.imports(permit(**purposes("ETREAT")), id="emergencies")
        (row,) = re.findall(f"{heading}\n(.*)\n.*without --purpose", ann.imports(BUT_THE_DOCTOR)["told"])
        assert "(Physician), for emergency treatment (ETREAT): all normal records, all sensitive records." in row
        assert heading not in ann.types("consent", "restrict", "--everything", "--purpose=HRESCH").stderr

    def test_the_officer_needs_no_card_that_the_custodian_has(self, ann):
        card, _ = ann.grants("role:nurse")
        home, nurse = ann.town.homes[0], ann.staff["nurse"]
        custodian = OrganisationWallet.load(home.card.organisation, home.layout.office).custodian
        Tables(home.layout.office_tables, custodian).put("cards", {bytes.fromhex(ann.pid): encode((card.read_text(),))})
        words = ("consent", "explain", "--pid", ann.pid, "--reader", nurse, *ann.town.as_organisation())
        assert json.loads(run(*words, "--output=json").stdout)[0]["sensitive"]["extent"] == "all"

    def test_a_proxy_is_offered_commands_for_the_patients_chart(self, ann):
        son, until = Patient(ann.town, ann.staff), "--until=2040-01-01T00:00:00Z"
        ann.types("consent", "proxy", "grant", "--proxy", son.pid, "--power=consent", until, "--evidence", "ee" * 32)
        ann.grants("role:nurse")
        told = son.types("consent", "revoke", *ann.in_force(), "--pid", ann.pid).stderr
        assert f"--purpose TREAT --as proxy --pid {ann.pid}" in told
        endless = ("consent", "restrict", "--everything", "--as=proxy", "--pid", ann.pid)
        assert "add --until" in son.types(*endless, expect=4).stderr

    def test_only_a_new_version_replaces_a_restriction(self, ann):
        first, other = ann.imports(BUT_THE_VISIT), ann.imports(permit(**TREAT), id="other")
        assert f"--set-aside {first['restrictions'][0]}" in other["told"] and len(ann.in_force()) == 3
        second = ann.imports(BUT_THE_DOCTOR)
        assert ann.in_force() == {other["consent"], second["consent"], *second["restrictions"]}

    @pytest.mark.parametrize("provision", [deny(**TREAT), deny(also(**actors(HOSPITAL), **TREAT))])
    def test_a_denying_consent_ends_as_a_whole(self, ann, provision):
        ann.imports(provision)
        assert not ann.is_read_by("physician")
        ann.imports(provision, status="inactive")
        assert ann.in_force() == set() and ann.is_read_by("physician")

    def test_a_permission_sets_aside_only_what_it_lists(self, ann):
        restriction = ann.gets("consent", "restrict", "--label", PSY)["consent"]
        card, told = ann.grants("role:physician")
        assert f"--set-aside {restriction}" in told and not ann.is_read_by("physician", "--card", card, "--label", PSY)
        listed, _ = ann.grants("role:physician", "--set-aside", restriction)
        assert ann.is_read_by("physician", "--card", listed, "--label", PSY)
        ann.grants("role:nurse", "--set-aside", json.loads(card.read_text())["consent"], expect=2)

    def test_the_command_that_a_revocation_offers_closes_what_stays_open(self, ann):
        card, _ = ann.grants(f"organisation:{NAMES[0]}")
        told = ann.types("wallet", "revoke", 1, "--yes", "--card", card).stderr
        assert "This stays open" in told and ann.is_read_by("nurse")
        (command,) = re.findall("To close it: p2pledger (.*)", told)
        restriction = ann.gets(*shlex.split(command))["consent"]
        assert not ann.is_read_by("nurse")
        ann.types("consent", "revoke", restriction)
        assert ann.is_read_by("nurse")

    def test_at_a_terminal_nothing_is_signed_without_a_yes(self, ann, monkeypatch):
        monkeypatch.setattr(signing, "has_terminal", lambda: True)
        card, told = ann.grants("role:nurse", "--language=fr", input="n\n", expect=2)
        assert "Une fois signé" in told and not card.exists() and ann.in_force() == set()
        ann.grants("role:nurse", input="y\n")
        ann.grants("role:nurse", "--yes")
        assert len(ann.in_force()) == 2

    def test_a_condition_on_the_whole_chart_also_binds_the_default_policy(self, ann):
        town, template = ann.town, ["--as=template", "--sentence=en=Only physicians may read."]
        text = (EXAMPLES / "emergency_window.py").read_text()
        rule = (
            '@holds\ndef only(access: Access) -> None:\n    require("physician" in access.roles, "not a physician")\n'
        )
        source = town.file("only.py", "\n".join([*re.findall("^from .*", text, re.MULTILINE), rule]))
        made = run("contract", "propose", "only", source, *template, *town.as_organisation(), "--output=json")
        for name in NAMES[1:]:
            run("contract", "agree", 1, json.loads(made.stdout)["hash"], *town.as_organisation(name))
        town.chain.tick()
        town.chain.tick()
        _, told = ann.grants(f"organisation:{NAMES[0]}", "--condition=only", "--only-this-permission")
        assert "This stays open" in told and ann.is_read_by("nurse")
        _, told = ann.grants(f"organisation:{NAMES[0]}", "--condition=only")
        assert "also holds against the default policy" in told
        assert ann.is_read_by("physician") and not ann.is_read_by("nurse")
        fifth = ("consent", "restrict", "--everything", "--condition=only")
        for _ in range(3):
            ann.types(*fifth)
        assert "Revoke one of" in said(ann.types(*fifth, expect=4))

    def test_after_an_upgrade_she_signs_again_and_can_restore_the_default(self, ann, monkeypatch):
        async def unsplit(_, document):
            return (document.terms,)

        with monkeypatch.context() as before:  # This leaves the state that protocol version 3 would have left.
            before.setattr(consent_client, "grant_operations", unsplit)
            before.setattr(granting, "_checked", lambda stored, _: stored)
            card, _ = ann.grants("role:physician", "--except-label", PSY)
            ann.types("consent", "revoke", ann.imports(permit(**purposes("HRESCH")))["consent"])
        wider, _ = ann.grants(f"organisation:{NAMES[0]}")
        told = ann.types("wallet", "consents").stderr
        assert "sign again what you excluded in consent 1" in told and "replaced for good by consent 2" in told
        assert ann.is_read_by("physician", "--card", wider, "--label", PSY) and not ann.is_read_by("nurse")
        assert "card of an excluded reader is missing" in said(ann.types("consent", "sign-again", expect=2))
        ann.types("consent", "sign-again", card)
        ann.types("consent", "restore-default")
        assert not ann.is_read_by("physician", "--card", wider, "--label", PSY)
        assert ann.is_read_by("physician", "--card", card) and ann.is_read_by("nurse")
        assert "p2pledger consent" not in ann.types("wallet", "consents").stderr

    def test_a_draft_shows_its_effect_before_she_signs_it(self, ann):
        ann.grants("role:physician")
        (consent_id,) = ann.in_force()
        key = ann.town.chain.state.get(state_keys.identity(bytes.fromhex(ann.pid)))
        ending = [revoke_consent(bytes.fromhex(consent_id))]
        made = Draft.new(ann.town.founding.chain, decode(Identity, key, len(key)).key, 99, 2**50, ending)
        draft = ann.town.file("revocation.draft", made.dump())
        assert "This stays open" in ann.types("tx", "sign", draft).stderr
        offline = run("tx", "sign", draft, *ann.options[len(ann.town.network) :])
        assert "cannot be shown without a node" in offline.stderr and Draft.load(offline.stdout).missing == ()

    def test_a_restriction_that_would_say_something_else_is_refused(self, ann):
        for wrong, advice in (
            ((), "either --everything"),
            (("--everything", "--label", PSY), "either --everything"),
            (("--everything", "--purpose=BTG"), "breaking the glass"),
            (("--everything", "--until=2001-01-01"), "never be in force"),
            (("--label", PSY, "--condition=only"), "needs --everything"),
            (("--visit=Encounter/private",), "needs --names"),
        ):
            assert advice in said(ann.types("consent", "restrict", *wrong, expect=2))


class TestVersionThree:
    @pytest.fixture
    def ann(self, version_three):
        return Patient(*version_three)

    def test_an_excluded_doctor_is_blocked_until_a_new_version_lets_him_in(self, ann):
        made = ann.imports(BUT_THE_DOCTOR)
        assert "Warning" not in made["told"] and ann.is_read_by("nurse")
        assert not any(ann.is_read_by("physician", "--card", card) for card in made["cards"])
        shown = ann.types("wallet", "consents", *sorted(made["cards"]))
        listed = shown.stdout.splitlines()
        assert "once you have given the hospital the consent cards" in shown.stderr
        assert "anybody of City Hospital" in listed[1] and re.search(f"{DOCTOR} +Restriction: no access", listed[2])
        ann.imports(permit(**actors(HOSPITAL), **TREAT))
        assert ann.is_read_by("physician")

    def test_a_revocation_offers_only_commands_that_this_chain_accepts(self, ann):
        card, _ = ann.grants(f"person:{ann.staff['nurse']}")
        told = ann.types("wallet", "revoke", 1, "--yes", "--card", card).stderr
        (command,) = re.findall(": p2pledger (.*)", told)
        ann.types(*shlex.split(command))
        assert not ann.is_read_by("nurse") and ann.is_read_by("physician")

    def test_what_the_chain_cannot_enforce_is_told_or_refused(self, ann):
        assert "not yet switched on full enforcement" in ann.imports(BUT_THE_VISIT)["told"]
        assert "needs protocol version 4" in said(ann.types("consent", "restrict", "--label", PSY, expect=4))
        ann.grants("role:nurse", "--set-aside", PSY, expect=2)
        ann.types("consent", "restrict", "--everything", "--actor", f"person:{ann.staff['nurse']}")
        assert not ann.is_read_by("nurse", "--encounter", OTHER_VISIT)
        assert ann.is_read_by("physician", "--encounter", OTHER_VISIT)

    def test_the_officer_finds_the_access_that_went_around_an_exclusion(self, ann):
        older, _ = ann.grants("role:physician")
        assert ann.is_read_by("physician", "--card", older)
        made = ann.imports(BUT_THE_VISIT, options=["--keep"])
        assert ann.is_read_by("nurse", "--encounter", OTHER_VISIT) and ann.is_read_by("physician", "--card", older)
        hospital, index = ann.town.as_organisation(), f"system,value,pid\nurn:mrn,1,{ann.pid}\n"
        run("identity", "import-identifiers", ann.town.file("ids.csv", index), "--home", ann.town.home())
        (row,) = json.loads(run("audit", "exposures", *hospital, "--output=json").stdout)
        assert (row["pid"], row["line"], row["forbidden by"]) == (ann.pid, 3, [made["consent"]])
        assert json.loads(run("audit", "exposures", *hospital, "--until=2001-01-01", "--output=json").stdout) == []
