"""Settings that name people are recorded, and accounts follow their people."""

import sqlite3
from contextlib import closing
from unittest.mock import patch

import pytest

from p2pledger.custodian.access_log import spool
from p2pledger.custodian.naming import changes as naming_changes
from p2pledger.custodian.naming.naming import NamingChanged, check_gateway, require_adt_systems, require_sign_in
from p2pledger.custodian.staff.account_marks import AccountMarks
from p2pledger.custodian.staff.account_rows import AccountRows
from p2pledger.custodian.staff.accounts import StaffAccounts
from p2pledger.custodian.staff.identity_rows import Enrolled, enrolment_of
from p2pledger.custodian.staff.list_file import read_staff_file
from p2pledger.custodian.staff.list_scim import ScimUser
from p2pledger.custodian.staff.pushed import PushedStore, PushedUser
from p2pledger.health.identity.credentials import Credential
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import InvalidInput
from p2pledger.records.wire.naming_wire import CheckNaming, NamingReply, SignIn
from tests.unit.custodian.patients.test_enrolment_rows import CUSTODIAN, MRN, NATIONAL, SERVER
from tests.unit.custodian.patients.test_patient_directory import Registry

SUB, OID = SignIn("https://login", "sub"), SignIn("https://other", "oid")


class Employer(Registry):
    @property
    def file(self):
        return self.tables.location.file.with_name("staff.csv")

    @property
    def accounts(self):
        return StaffAccounts(self.tables, read_staff_file(self.file, self.tables), 0)

    def lists(self, *rows):
        self.file.write_text("role,until,subject,permanent id,display name\n" + "".join(f"nurse,,{x}\n" for x in rows))

    def pushes(self, key, name, external="", shown="", is_deleted=False):
        self.file.with_name("staff.toml").write_text('[scim]\nsubject = "userName"\n')
        user = PushedUser(0, ScimUser(name, external, shown, not is_deleted, ("nurse",)), (), is_deleted)
        with PushedStore().changing(self.tables) as changes:
            changes.put(key, user, None)

    def signs_in(self, subject, is_suspended=False):
        """Return the names from which the person's groups are derived, or None if they are refused."""
        if (found := self.accounts.employee(subject)) is None:
            return None
        key = sha256(found.original_names[0].encode())
        self.change(lambda rows: AccountRows(rows).save_enrolment(subject, Enrolled(key[:16], key, is_suspended)))
        return found.original_names

    def change(self, work, *arguments, **options):
        return self.do(lambda patients: work(patients.rows, *arguments, **options))


@pytest.fixture
def city(tmp_path):
    city = Employer(tmp_path)
    require_sign_in(city.tables, "gateway", SUB)
    return city


def test_the_sign_in_is_free_until_somebody_has_used_it(city):
    require_sign_in(city.tables, "gateway", OID)
    city.lists("a,,")
    city.signs_in("a")
    for service in ("gateway", "staff server"):
        with pytest.raises(NamingChanged, match=r"naming sign-in.*back to the claim 'oid' of https://other"):
            require_sign_in(city.tables, service, SUB)
    city.change(naming_changes.add_sign_in, SUB)
    assert require_sign_in(city.tables, "gateway", SUB).key_issuer == OID.issuer


def test_services_that_disagree_at_the_upgrade_start_and_their_accounts_can_be_joined(tmp_path):
    city = Employer(tmp_path)
    city.lists("a,,", "1,,")
    city.signs_in("a"), city.signs_in("1")
    require_sign_in(city.tables, "gateway", SUB), require_sign_in(city.tables, "staff server", OID)
    with pytest.raises(NamingChanged):
        require_sign_in(city.tables, "staff server", SUB)
    with pytest.raises(InvalidInput, match="lacks 1 account"):
        city.change(naming_changes.replace_sign_in, SUB, {"a": "a"})
    city.change(naming_changes.replace_sign_in, SUB, {"a": "a", "1": "a"})
    require_sign_in(city.tables, "staff server", SUB)
    assert (city.signs_in("a"), city.signs_in("1")) == (("a", "1"), None)


def test_a_new_provider_may_swap_names_and_the_table_is_applied_once(city):
    city.lists("a,,", "b,,", "c,,")
    before = [*map(city.signs_in, "abc")]
    city.change(naming_changes.replace_sign_in, OID, names := {"a": "b", "b": "a", "c": None})
    assert [*map(city.signs_in, "ba")] == before[:2] and city.signs_in("c") not in (None, *before)
    with pytest.raises(InvalidInput, match="already"):
        city.change(naming_changes.replace_sign_in, OID, names)


def test_a_permanent_id_carries_a_person_to_another_name_and_frees_the_old_one(city):
    city.lists("A@x,007,")
    first, enrolled = city.signs_in("A@x"), city.change(enrolment_of, "A@x")
    city.lists("A@x,7,", "b,7,")
    assert city.signs_in("b") is None
    city.lists("b,7,", "A@x,8,")
    assert city.accounts.settle()["b"].original_names == first and city.change(enrolment_of, "b").did == enrolled.did
    assert city.signs_in("a@x") not in (None, first, ("a@x",))


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        ("1,Ann Ott", "1,Ann Roth", "same"),
        ("1,Ann Ott", "#N/A,Ann Ott", "same"),
        ("1,Ann Ott", "2,Abe Ott", "new"),
        ("1,Ann Ott", "2,Ann Ott", "doubt"),
        ("1,", "2,", "doubt"),
        (",Ann Ott", ",Dr Ann Ott", "same"),
        (",Ann Ott", ",Abe Ott", "doubt"),
    ],
)
def test_who_has_an_account_that_returns_to_the_list(city, before, after, expected):
    city.lists(f"a,{before}")
    first = city.signs_in("a", is_suspended=True)
    city.lists(f"a,{after}")
    assert ("a" in city.accounts.settle()) == (expected == "same")
    assert {first: "same", None: "doubt"}.get(city.signs_in("a"), "new") == expected
    assert city.accounts.confirm(None) == (expected == "doubt")
    assert (city.signs_in("a") == first) == (expected != "new")


def test_scim_renames_and_reuses_accounts_by_itself(city):
    city.pushes("1", "a", "x")
    first = city.signs_in("a")
    city.pushes("1", "b", "x")
    assert city.signs_in("b") == first
    city.pushes("1", "b", "x", is_deleted=True), city.pushes("2", "b", "x")
    assert city.signs_in("b") == first
    city.pushes("2", "b", "x", is_deleted=True), city.pushes("3", "b", "y")
    assert (second := city.signs_in("b")) not in (None, first)
    PushedStore().clear(city.tables), city.pushes("4", "b", "of another provider")
    assert city.signs_in("b") == second


def test_the_system_of_admitted_numbers_changes_only_by_a_rename(city):
    def start(**systems):
        require_adt_systems(city.tables, systems, frozenset())

    start(CITY="urn:typo"), start(CITY=MRN)
    ann = city.admit("1")
    start(CITY=f"{MRN}/", NATION=NATIONAL), start(OID=MRN)
    for changed in ({"CITY": "urn:new"}, {"OTHER": "urn:new"}, {"CITY": "urn:new", "OID": MRN}):
        with pytest.raises(NamingChanged, match=f"rename-system {MRN} urn:new"):
            start(**changed)
    assert naming_changes.rename_system(city.tables, CUSTODIAN, (MRN, "urn:new"), print) == 1
    start(CITY="urn:new")
    assert city.admit("1", system="urn:new") == city.see("ann", "1") == ann
    assert city.see("later", "2") == city.admit("2", system="urn:new")


def test_the_fhir_servers_of_release_0_4_0_are_taken_from_its_table(tmp_path):
    tables = Registry(tmp_path, "twins_of_0.4.0.sql").tables
    systems = "https://third", SERVER, "https://moved", MRN
    refusals = [check_gateway(tables, "gateway", CheckNaming(SUB, one, one)).refusal for one in systems]
    assert ["overlay.people" in one for one in refusals] == [True, False, False, True]


def test_a_server_that_was_renumbered_in_place_fails_the_check_but_does_not_stop_a_start(city):
    def ask(**more):
        return check_gateway(city.tables, "gateway", CheckNaming(SUB, SERVER, SERVER, **more))

    for number in range(10):
        assert ask() == ask(is_dry_run=True) == NamingReply()
        city.see(f"p{number}", f"471{number}")
    gone = tuple((name, None) for name in ask(is_dry_run=True).wanted)
    assert "10 of 10 known patient ids" in ask(is_dry_run=True, sample=gone).refusal
    assert ask() == NamingReply()


def test_recorded_rows_of_format_1_keep_their_meaning(tmp_path):
    city = Employer(tmp_path, "naming_format_1.sql")
    city.lists("third,7,", "weber,,")
    assert (city.signs_in("third"), city.signs_in("weber"), city.find("9")) == (("weber",), None, [b"v" * 16])
    assert city.directory.find_by_name("Ott 1980-03-14")[0] == city.find("1") != []
    with pytest.raises(NamingChanged):
        require_sign_in(city.tables, "gateway", OID)


@pytest.mark.parametrize("decision", ["rename", "confirm", "retire"])
def test_a_recorded_mark_keeps_an_account_in_doubt_until_an_operator_decides(city, decision):
    a_renamed_to_b = bytes.fromhex("4a5e4419f221e6cd6f547d21e625f462ffa76cd9d0b5cc391373d8f19992bcab")
    held = [Credential(bytes(16), bytes(16), "nurse", one, 0, 1, ()) for one in (a_renamed_to_b, sha256(b"licence"))]
    city.change(AccountMarks(city.tables.keys).note_undone, held)
    city.lists("b,,", "c,,")
    city.change(naming_changes.rename_account, "typo", "b", may_join=False)
    assert (city.accounts.confirm(None), city.signs_in("B"), city.signs_in("c")) == (0, None, ("c",))
    if decision == "rename":
        city.change(naming_changes.rename_account, "a", "b", may_join=False)
    elif decision == "retire":
        city.change(naming_changes.retire_account, "b")
    else:
        city.accounts.confirm(["b"])
    assert city.signs_in("b") == {"rename": ("a",), "confirm": ("typo",), "retire": ("b\x001",)}[decision]


@pytest.mark.parametrize("after", ["a,,Ann Roth", "a,7,Ann Ott"])
def test_news_about_the_same_holder_does_not_wait_for_a_locked_database(city, after):
    city.lists("a,,Ann Ott")
    first = city.signs_in("a")
    city.lists(after)
    accounts = city.accounts
    with (
        patch.object(spool, "WAIT_S", 0.01),
        closing(sqlite3.connect(city.tables.location.file)) as locker,
        patch.object(city.tables, "transaction", wraps=city.tables.transaction) as writes,
    ):
        locker.execute("BEGIN IMMEDIATE")
        assert [accounts.employee("a").original_names for _ in range(3)] == [first] * 3
        assert writes.call_count <= 1
    accounts.settle()
    assert city.change(lambda rows: AccountRows(rows).get("a").ids) == accounts.staff.ids_of("a")


def test_a_late_write_does_not_describe_the_next_holder_as_the_last_one(city):
    city.lists("a,1,Ann Ott")
    city.signs_in("a")
    city.lists("a,1,Ann Roth")
    with patch("p2pledger.custodian.staff.accounts.is_written_soon") as delayed:
        city.signs_in("a")
    city.lists("a,2,Abe Lang")
    newcomer = city.signs_in("a")
    delayed.call_args.args[0]()
    assert city.signs_in("a") == newcomer != ("a",)
