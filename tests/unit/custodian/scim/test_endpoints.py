"""What Entra ID and Okta push becomes the staff list, and whom they deactivate has no access."""

import json
from pathlib import Path

import pytest

from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.staff import pushed as staff_pushed
from p2pledger.custodian.staff.list_file import FALLBACK_MS
from p2pledger.custodian.staff.pushed import DOCUMENTS, PushedStore, issue_token
from p2pledger.primitives.errors import StoreError, Unavailable
from tests.unit.custodian.scim.provider import DEACTIVATE, ENTERPRISE, GROUP, USER, Provider, id_of

pytestmark = pytest.mark.slow
NURSE = ("nurse", None)


@pytest.fixture
def provider(tables: Tables, tmp_path: Path) -> Provider:
    return Provider(tables, tmp_path / "staff.csv")


def test_a_users_life_at_entra_id(provider: Provider) -> None:
    assert provider.send("GET", '/Users?aadOptscim062020&filter=userName eq "nobody"')["totalResults"] == 0
    anna = provider.user(
        "Anna@city.local",
        schemas=[USER, ENTERPRISE],
        externalId="4711",
        meta={"resourceType": "User"},
        emails=[{"primary": True, "type": "work", "value": "anna@city.local"}],
        roles=[{"primary": False, "type": "WindowsAzureActiveDirectoryRole", "displayName": "Nurse", "value": "nurse"}],
    )
    assert provider.may("4711") == NURSE
    provider.send("POST", "/Users", {"schemas": [USER], "userName": "anna@CITY.local"}, 409)
    changed = provider.patch(
        anna,
        {"op": "Replace", "path": 'emails[type eq "work"].value', "value": "adler@city.local"},
        {"op": "Add", "path": 'phoneNumbers[type eq "mobile"].value', "value": "555"},
        {"op": "Replace", "path": "name.familyName", "value": "Adler"},
        {"op": "replace", "value": {"name.givenName": "Anna", f"{ENTERPRISE}:department": "ICU"}},
        {"op": "Add", "path": f"{ENTERPRISE}:manager", "value": "boss"},
        {"op": "Add", "path": "manager", "value": [{"$ref": "https://x.example/Users/chief", "value": "chief"}]},
    )
    assert changed["name"] == {"familyName": "Adler", "givenName": "Anna"}
    assert (changed["phoneNumbers"][0]["value"], changed[ENTERPRISE]["manager"]["value"]) == ("555", "chief")
    for test in (
        'userName eq "ANNA@city.local"',
        'externalId eq "4711"',
        'emails[type eq "work"].value eq "adler@city.local"',
    ):
        assert provider.found(f"/Users?filter={test}") == [id_of(anna)], test
    assert provider.patch(anna, DEACTIVATE)["active"] is False
    assert (provider.may("4711"), provider.send("GET", anna)["active"]) == (None, False)
    provider.patch(anna, {"op": "Replace", "path": "active", "value": "True"})
    assert provider.may("4711") == NURSE
    provider.send("DELETE", anna, expect=204)
    provider.send("GET", anna, expect=404)
    assert (provider.may("4711"), provider.found("/Users")) == (None, [])


def test_entra_ids_forms_that_depart_from_the_standard(provider):
    anna = provider.user("anna", "nurse", schemas=[USER, ENTERPRISE], externalId="a1", **{ENTERPRISE: {"manager": "x"}})
    provider.patch(anna, {"op": "replace", "value": {f"{ENTERPRISE}:manager": "boss"}})
    for test in ("externalId eq a1", f'id eq "{id_of(anna)}" and manager eq "boss"'):
        assert provider.found(f"/Users?filter={test}") == [id_of(anna)], test
    assert provider.found(f'/Users?filter=id eq "{id_of(anna)}" and manager eq "x"') == []
    provider.patch(anna, {"op": "Replace", "path": "active", "value": [{"$ref": None, "value": "False"}]})
    assert provider.may("a1") is None


def test_roles_at_entra_id(provider: Provider) -> None:
    """A role goes even if it is removed in another form than it came in."""

    def packed(name: str) -> str:
        return json.dumps({"id": "06b07648", "value": name, "displayName": name.title()})

    anna = provider.user("anna", roles=[{"value": "nurse", "display": "Nurse", "primary": "False"}])
    provider.patch(anna, {"op": "Add", "path": "roles", "value": [{"value": packed("emergency")}]})
    assert provider.may("anna") == ("nurse", "emergency")
    provider.patch(anna, {"op": "Remove", "path": f"roles[value eq {json.dumps(packed('emergency'))}]"})
    assert provider.may("anna") == NURSE
    provider.patch(anna, {"op": "Remove", "path": "roles", "value": [{"value": packed("nurse"), "primary": True}]})
    assert provider.may("anna") is None
    for operation, role in (("Add", "physician"), ("Replace", "clerk")):
        provider.patch(anna, {"op": operation, "path": 'roles[primary eq "True"].value', "value": role})
        assert provider.may("anna") == (role, None)


def test_groups_at_entra_id(provider: Provider) -> None:
    anna, bea = provider.user("anna"), provider.user("bea")
    schemas = [GROUP, "http://schemas.microsoft.com/2006/11/ResourceManagement/ADSCIM/2.0/Group"]
    group = provider.group("Nurse", schemas=schemas, externalId="8aa1", meta={"resourceType": "Group"})
    members = [{"$ref": None, "value": id_of(one)} for one in (anna, bea)]
    provider.patch(group, {"op": "Add", "path": "members", "value": members})
    assert (provider.may("anna"), provider.may("bea")) == (NURSE, NURSE)
    (listed,) = provider.send("GET", '/Groups?excludedAttributes=members&filter=displayName eq "Nurse"')["Resources"]
    assert "members" not in listed
    is_member = (
        f'/Groups?excludedAttributes=members&filter=id eq "{id_of(group)}" and members[value eq "{id_of(anna)}"]'
    )
    assert provider.found(is_member) == [id_of(group)]
    provider.patch(group, {"op": "Remove", "path": "members", "value": members[:1]})
    assert (provider.may("anna"), provider.may("bea"), provider.found(is_member)) == (None, NURSE, [])
    provider.patch(group, {"op": "Replace", "path": "displayName", "value": "Canteen"})
    assert provider.may("bea") is None
    provider.send("DELETE", bea, expect=204)
    assert not provider.send("GET", group).get("members")
    provider.send("GET", f"/Users/{id_of(group)}", expect=404)


def test_users_and_groups_at_okta(provider: Provider) -> None:
    rules = 'scim.subject = "userName"\nroles."Ward 3" = "nurse"\nemergency.yes = ["Night shift"]'
    provider.staff_list.with_name("staff.toml").write_text(rules)
    anna = provider.user("anna@city.example", externalId="00u1", password="1mz050nq", groups=[], locale="en-US")
    assert b"1mz050nq" not in provider.tables.get(DOCUMENTS, id_of(anna).encode())
    ward, night = provider.group("Ward"), provider.group("Night shift", anna)
    member = [{"value": id_of(anna), "display": "anna@city.example"}]
    provider.patch(ward, {"op": "replace", "value": {"id": id_of(ward), "displayName": "Ward 3"}})
    provider.patch(ward, {"op": "add", "path": "members", "value": member})
    assert provider.may("Anna@City.example") == ("nurse", "Night shift")
    provider.patch(night, {"op": "remove", "path": f'members[value eq "{id_of(anna)}"]'})
    assert provider.may("anna@city.example") == NURSE
    provider.patch(anna, {"op": "replace", "value": {"active": False}})
    whole = provider.send("GET", anna)
    provider.send("PUT", anna, {name: value for name, value in whole.items() if name != "active"})
    assert provider.may("anna@city.example") is None
    provider.send("PUT", anna, whole | {"active": True, "groups": []})
    assert provider.may("anna@city.example") == NURSE
    provider.patch(ward, {"op": "replace", "path": "members", "value": []})
    assert provider.may("anna@city.example") is None


def test_pages_cover_everybody_once(provider: Provider) -> None:
    made = {id_of(provider.user(f"user{number}")) for number in range(5)}
    pages = [provider.send("GET", f"/Users?startIndex={start}&count=2") for start in (1, 3, 5)]
    assert [(one["totalResults"], one["itemsPerPage"]) for one in pages] == [(5, 2), (5, 2), (5, 1)]
    assert {one["id"] for page in pages for one in page["Resources"]} == made
    assert len(provider.found('/Users?filter=userName eq "user1" or userName sw "user2"')) == 2
    assert provider.send("GET", "/Users?filter=userName is", expect=400)["scimType"] == "invalidFilter"


def test_a_deactivation_counts_even_if_the_rest_of_its_request_is_refused(provider: Provider) -> None:
    anna = provider.user("anna", "nurse")
    provider.patch(anna, {"op": "Replace", "path": "active", "value": "perhaps"}, expect=400)
    assert provider.may("anna") == NURSE
    provider.patch(anna, {"op": "Replace", "path": "emails[", "value": "x"}, DEACTIVATE, expect=400)
    assert provider.may("anna") is None


def test_the_file_decides_about_its_people_but_cannot_keep_a_deactivated_user(provider: Provider) -> None:
    provider.staff_list.write_text("subject,role,until,status\nanna,nurse,,active\nbea,nurse,,left\n")
    anna, _ = provider.user("anna", "physician", externalId="1"), provider.user("bea", "physician")
    assert (provider.may("anna"), provider.may("bea")) == (NURSE, None)
    provider.patch(anna, {"op": "Replace", "path": "userName", "value": "deleted-anna"}, DEACTIVATE)
    assert provider.may("anna") is None
    provider.send("DELETE", anna, expect=204)
    assert provider.may("anna") is None
    again = provider.user("anna")
    assert provider.may("anna") == NURSE
    provider.staff_list.unlink()  # A failed export.
    assert provider.may("anna") == NURSE
    provider.patch(again, DEACTIVATE)
    assert provider.reader.employee(provider.staff_list, provider.tables, "anna", FALLBACK_MS) is None
    with pytest.raises(Unavailable):
        provider.reader.employee(provider.staff_list, provider.tables, "bea", FALLBACK_MS)
    provider.staff_list.with_name("staff.toml").write_text("scim.replaces_file = true")
    assert provider.may("bea") == ("physician", None)


def test_two_active_users_with_one_subject_get_nothing(provider: Provider) -> None:
    first, _ = provider.user("a", "nurse", externalId="7"), provider.user("b", "clerk", externalId="7")
    assert provider.may("7") is None
    assert "same subject" in provider.reader.current(provider.staff_list, provider.tables).problems[0]
    provider.patch(first, DEACTIVATE)
    assert provider.may("7") == ("clerk", None)


def test_a_reader_that_has_missed_many_changes_catches_up(provider: Provider, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(staff_pushed, "_CHANGES_MAX", 2)
    anna = provider.user("anna", "nurse")
    assert provider.may("anna") == NURSE
    provider.patch(anna, DEACTIVATE)
    for name in "bcd":
        provider.user(name, "nurse")
    assert (provider.may("anna"), provider.may("b")) == (None, NURSE)
    PushedStore().clear(provider.tables)
    assert provider.found("/Users") == []


def test_only_the_current_tokens_are_accepted(provider: Provider) -> None:
    def accepted(*tokens: str) -> list[bool]:
        return [provider.endpoints.refusal(f"Bearer {one}") is None for one in tokens]

    assert accepted("", "x") == [False, False]
    first, second = issue_token(provider.tables), issue_token(provider.tables, kept=1)
    assert accepted(first, second, second[:-1], "") == [True, True, False, False]
    assert accepted(first, second, issue_token(provider.tables)) == [False, False, True]


def test_format_1_keeps_opening_and_a_newer_one_is_refused(provider: Provider) -> None:
    recorded = json.loads(Path(__file__).with_name("format-1.json").read_text())
    for table, rows in recorded["tables"].items():
        provider.tables.put(table, {name.encode(): bytes.fromhex(value) for name, value in rows.items()})
    assert (provider.may("anna"), provider.may("bea")) == (("nurse", "emergency"), None)
    assert provider.reader.pushed(provider.tables).deactivated == {"bea", "old-bea"}
    assert [one["userName"] for one in provider.send("GET", "/Users")["Resources"]] == ["anna"]
    assert provider.endpoints.refusal(f"Bearer {recorded['token']}") is None
    provider.tables.put(staff_pushed.STATE, {b"format": b"\x02"})
    with pytest.raises(StoreError, match="newer release"):
        provider.may("anna")
