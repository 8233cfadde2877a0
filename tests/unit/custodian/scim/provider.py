"""An identity provider's side of SCIM for tests: requests in the forms that Entra ID and Okta document."""

import json
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl

from scim2_server.requests import ScimRequest
from scim2_server.responses import ScimResponse

from p2pledger.custodian.scim.endpoints import ScimEndpoints
from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.staff.list_file import StaffListReader

BASE = "https://scim.city.example/scim/v2"
USER, GROUP = "urn:ietf:params:scim:schemas:core:2.0:User", "urn:ietf:params:scim:schemas:core:2.0:Group"
ENTERPRISE = "urn:ietf:params:scim:schemas:extension:enterprise:2.0:User"


class Provider:
    """Pushes to one database, and reads the result as another process would."""

    def __init__(self, tables: Tables, staff_list: Path) -> None:
        self.tables, self.staff_list = tables, staff_list
        self.endpoints, self.reader = ScimEndpoints(tables), StaffListReader()

    def send(self, method: str, url: str, body: Any = None, expect: int = 200) -> Any:
        path, _, query = url.partition("?")
        data = b"" if body is None else json.dumps(body).encode()
        found: ScimResponse = self.endpoints.answer(ScimRequest(method, BASE, path, dict(parse_qsl(query)), {}, data))
        assert found.status == expect, found.body
        return found.body

    def user(self, name: str, *roles: str, **more: Any) -> str:
        """Create a user, and return its path."""
        body = {"schemas": [USER], "userName": name, "active": True, "roles": [{"value": one} for one in roles]}
        return "/Users/" + self.send("POST", "/Users", body | more, 201)["id"]

    def group(self, name: str, *users: str, **more: Any) -> str:
        body = {"schemas": [GROUP], "displayName": name, "members": [{"value": id_of(one)} for one in users]}
        return "/Groups/" + self.send("POST", "/Groups", body | more, 201)["id"]

    def patch(self, path: str, *operations: dict[str, Any], expect: int | None = None) -> Any:
        body = {"schemas": ["urn:ietf:params:scim:api:messages:2.0:PatchOp"], "Operations": operations}
        return self.send("PATCH", path, body, expect or (200 if path.startswith("/Users") else 204))

    def found(self, url: str) -> list[str]:
        return [one["id"] for one in self.send("GET", url).get("Resources", ())]

    def may(self, subject: str) -> tuple[str, str | None] | None:
        """Return a person's role and emergency group."""
        found = self.reader.employee(self.staff_list, self.tables, subject, 0)
        return found and (found.role, found.emergency)


def id_of(path: str) -> str:
    return path.rpartition("/")[2]


DEACTIVATE = {"op": "Replace", "path": "active", "value": "False"}
