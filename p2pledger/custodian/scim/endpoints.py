"""Answer SCIM requests: check the provider's token, and hand the request to the library. HTTP is in `server.py`."""

import json
import re
from contextlib import suppress
from dataclasses import replace
from functools import cache
from http import HTTPStatus
from typing import Any

import structlog
from scim2_models import (
    AuthenticationScheme,
    Bulk,
    ChangePassword,
    Error,
    ETag,
    Filter,
    NotFoundException,
    Patch,
    Resource,
    ResponseParameters,
    SCIMException,
    ScimPolicy,
    ScimProvider,
    ServiceProviderConfig,
    Sort,
    UnauthorizedException,
)
from scim2_server.handler import ScimHandler
from scim2_server.requests import ScimRequest
from scim2_server.responses import ScimResponse
from scim2_server.service import ScimService
from scim2_server.utils import load_default_resource_types, load_default_schemas

from p2pledger.custodian.scim.dialects import deactivates, normalise, normalised_filter
from p2pledger.custodian.scim.storage import DatabaseStorage
from p2pledger.custodian.scim.unused_attributes import patch_of, split_patch, split_user
from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.staff.pushed import is_valid_token
from p2pledger.primitives.errors import StoreError, Unavailable

PAGE_MAX = 500
_USER = re.compile(r"/Users(/[\w-]*)?")
_UNUSED_MAX = 100
"""The most attributes of one request that are tried one by one. The schemas have about 70, with sub-attributes."""
_CONFIG = ServiceProviderConfig(
    patch=Patch(supported=True),
    bulk=Bulk(supported=False, max_operations=0, max_payload_size=0),
    filter=Filter(supported=True, max_results=PAGE_MAX),
    change_password=ChangePassword(supported=False),
    sort=Sort(supported=False),
    etag=ETag(supported=True),
    authentication_schemes=[
        AuthenticationScheme(
            type=AuthenticationScheme.Type.oauthbearertoken,
            name="Bearer token",
            description="The token from 'p2pledger provisioning token'.",
        )
    ],
)
_POLICY = ScimPolicy(
    unknown=ScimPolicy.Unknown.ignore,  # Entra ID names schemas of its own in requests that it documents.
    remove_value_as_filter=ScimPolicy.RemoveValue.apply,
    unmatched_path_filter=ScimPolicy.UnmatchedPathFilter.create,
)

log = structlog.get_logger()


class _Service(ScimService):
    def patch_response(
        self, base_url: str, resource: Resource[Any], response_parameters: ResponseParameters[Any]
    ) -> ScimResponse:
        """Return a changed user, and nothing for a group, which can be large. Entra ID and Okta document this."""
        if self.get_resource_type_of(resource).name == "User":
            return self.replacement_response(base_url, resource, response_parameters)
        return super().patch_response(base_url, resource, response_parameters)


@cache
def _provider() -> ScimProvider:
    """Build the models from the RFC's schemas. The library's own User would refuse addresses in domains like .local."""
    schemas, types = load_default_schemas().values(), load_default_resource_types().values()
    return ScimProvider.from_discovery(schemas, types, _CONFIG, _POLICY)


class ScimEndpoints:
    """The SCIM endpoints of one organisation. Its calls block."""

    def __init__(self, tables: Tables) -> None:
        self._service = _Service(_provider())
        self._tables, self._storage = tables, DatabaseStorage(tables, self._service)
        self._handler = ScimHandler(self._service, self._storage)

    def refusal(self, authorization: str) -> ScimResponse | None:
        """Return the response to a request with this Authorization header, unless it has a valid token."""
        scheme, _, token = authorization.strip().rpartition(" ")  # Okta's "HTTP header" mode may send no scheme.
        try:
            if scheme.strip().lower() in ("bearer", "") and is_valid_token(self._tables, token):
                return None
        except StoreError as error:
            return unavailable_response(error)
        log.warning("scim_request_refused", status=401, reason="token")
        return self._service.error_response(
            UnauthorizedException(detail="Send the token from 'p2pledger provisioning token'.")
        )

    def answer(self, request: ScimRequest) -> ScimResponse:
        """Answer a request whose token has been checked."""
        try:
            return self._answer(request)
        except StoreError as error:
            return unavailable_response(error)
        except SCIMException as error:  # Its text can quote a name, so only the provider gets it.
            if not isinstance(error, NotFoundException):
                log.warning("scim_request_refused", status=error.status, reason=error.scim_type)
            return self._service.error_response(error)
        except Exception as error:
            log.error("scim_request_failed", error=type(error).__name__)
            return error_response(HTTPStatus.INTERNAL_SERVER_ERROR, "The request has failed; see the server's log.")

    def _answer(self, request: ScimRequest) -> ScimResponse:
        body = None
        if "filter" in request.query:
            request = replace(request, query={**request.query, "filter": normalised_filter(request.query["filter"])})
        with suppress(ValueError, RecursionError):  # The library says what is wrong with it.
            body = json.loads(request.body)
            normalise(body)
            request = replace(request, body=json.dumps(body).encode())
        try:
            return self._handle(request, body)
        except Exception as error:
            # A leaver must not keep access because another attribute in the same request is wrong.
            is_invalid = not isinstance(error, SCIMException) or error.status in (400, 409)
            if is_invalid and request.method in ("PUT", "PATCH") and deactivates(body):
                with self._service.provider:
                    self._storage.deactivate(self._service.match(request).resource_id or "")
            raise

    def _handle(self, request: ScimRequest, body: Any) -> ScimResponse:
        """Handle a request. If a user is invalid, store the attributes that we use, and then each other valid one."""
        try:
            return self._handler.handle(request)
        except SCIMException as error:
            is_invalid = error.status == HTTPStatus.BAD_REQUEST and error.scim_type != "invalidPath"
            if not is_invalid or not _USER.fullmatch(request.path) or not isinstance(body, dict):
                raise
            used, unused = split_patch(body) if request.method == "PATCH" else split_user(body)
            if not 0 < len(unused) <= _UNUSED_MAX:
                raise
        first = replace(request, body=json.dumps(used).encode(), method="GET" if used is None else request.method)
        response = self._handler.handle(first)
        path = f"/Users/{(response.body or {})['id']}"
        for operation in unused:
            patch = replace(
                request, method="PATCH", path=path, headers={}, body=json.dumps(patch_of([operation])).encode()
            )
            try:
                patched = self._handler.handle(patch)
                response = replace(response, body=patched.body, headers={**response.headers, **patched.headers})
            except SCIMException as error:
                log.warning("scim_attribute_ignored", reason=error.scim_type)
        return response


def error_response(status: HTTPStatus, detail: str) -> ScimResponse:
    """Return a SCIM error."""
    return ScimResponse(status, Error(status=status.value, detail=detail).model_dump())


def unavailable_response(error: StoreError | Unavailable) -> ScimResponse:
    """Log a failure of the database, and return the error that makes a provider try again."""
    log.error("store_failed", error=str(error))
    return error_response(HTTPStatus.SERVICE_UNAVAILABLE, "The server cannot use its database. Try again later.")
