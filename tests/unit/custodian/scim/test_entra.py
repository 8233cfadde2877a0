"""A role that Entra ID has failed to remove is reported, and an attribute that decides nothing refuses nobody."""

import pytest

from p2pledger.custodian.staff.list_report import report_on
from p2pledger.custodian.staff.list_scim import SEVERAL_ROLES
from tests.unit.custodian.scim.provider import ENTERPRISE, USER, Provider

pytestmark = pytest.mark.slow
PHONES = [{"value": number, "primary": True} for number in "12"]


@pytest.fixture
def provider(tables, tmp_path):
    return Provider(tables, tmp_path / "staff.csv")


def test_a_second_role_is_listed_until_the_assertive_mapping_replaces_both(provider):
    def listed():
        report = report_on(lambda: provider.reader.current(provider.staff_list, provider.tables), 0)
        return [one.value for one in report.values if one.column == SEVERAL_ROLES]

    anna = provider.user("anna", "physician", "emergency", "User")
    assert listed() == []
    provider.patch(anna, {"op": "Add", "path": "roles", "value": [{"value": "clerk"}]})
    assert listed() == ["anna: physician counts, not clerk"]
    role = {"primary": False, "type": "WindowsAzureActiveDirectoryRole", "display": "Clerk", "value": "clerk"}
    provider.patch(anna, {"op": "replace", "path": "roles", "value": [role]})
    assert (listed(), provider.may("anna")) == ([], ("clerk", None))


def test_an_invalid_attribute_that_is_never_used_is_left_out_and_all_others_are_stored(provider):
    odd = {"profileUrl": "", "phoneNumbers": PHONES, "photos": 7, "title": "Dr", ENTERPRISE: {"department": "ICU"}}
    anna = provider.user("anna", "nurse", **odd)
    stored = provider.send("GET", anna)
    assert (stored["title"], stored[ENTERPRISE], provider.may("anna")[0]) == ("Dr", {"department": "ICU"}, "nurse")
    provider.send("PUT", anna, {"schemas": [USER], "userName": "anna", "roles": [{"value": "clerk"}], **odd})
    assert provider.may("anna")[0] == "clerk"
    bad = {"op": "Replace", "path": "profileUrl", "value": ""}
    provider.patch(anna, bad)
    provider.patch(anna, bad, {"op": "Replace", "value": {"roles": [{"value": "nurse"}], "phoneNumbers": PHONES}})
    assert provider.may("anna")[0] == "nurse"
    provider.patch(anna, bad, {"op": "Replace", "path": "active", "value": "perhaps"}, expect=400)
