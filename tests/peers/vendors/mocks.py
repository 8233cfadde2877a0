"""One mock for each vendor. A mock has only the behaviours for which its docstring names a source.

In everything else it answers as the test server behind it, so it can do more than the product. The names of the paging
parameters are our own, because a client only follows links.
"""

import json
from dataclasses import replace

from tests.peers.vendors.layer import Layer, Refusal
from tests.privacy.harness.web import Response


def _epic(code):
    return {"coding": [{"system": "urn:oid:1.2.840.114350.1.13.0.1.7.2.657369", "code": code}]}


class Epic(Layer):
    """Epic, for a client that lacks some sub-types.

    The sources are second-hand: copies of Epic's table of error codes, and the replies of its sandbox as open-source
    clients have recorded them.

    - 4101 for no results, 4110 for a search without parameters, 4119 for "additional data may be present": the table
      as copied at api.enablemyhealth.com/Errors.
    - Observation needs a category or a code: github.com/jwilleke/yourphr/issues/754.
    - CarePlan needs a category: the recorded reply "This resource requires a category for searching".
    - 59204, "applies to a sub-resource that the client is not authorized for": recorded in HealthChain's manual.
    - Status 400 with 59022 for a category that the client may not read: as a public Epic client handles it.
    """

    unauthorised = frozenset({"smartdata"})

    def admit(self, search):
        if not search.criteria:
            raise Refusal("No parameters are provided in the search request.", "required", _epic("4110"))
        if search.type == "Observation" and search.criteria.isdisjoint({"category", "code", "_id"}):
            raise Refusal("Must have either code or category.", "required", _epic("59108"))
        if search.type == "CarePlan" and search.criteria.isdisjoint({"category", "_id"}):
            raise Refusal("This resource requires a category for searching.", "business-rule")
        if search.get("category") in self.unauthorised:
            raise Refusal("Not authorized for this sub-resource.", "invalid", _epic("59022"))

    def indexed(self, search, resources):
        search.issues.append({"severity": "warning", "code": "processing", "details": _epic("4119")})
        if search.type in ("Condition", "DiagnosticReport", "DocumentReference", "Observation"):
            search.issues.append({"severity": "warning", "code": "suppressed", "details": _epic("59204")})
        if not resources:
            search.issues.append({"severity": "warning", "code": "processing", "details": _epic("4101")})
        return resources


class OracleHealth(Layer):
    """Oracle Health Millennium, from its R4 manual: github.com/cerner/fhir.cerner.com, content/millennium/r4.

    - observation.md, diagnostic-report.md and patient.md list these types' parameters, which of them are required, and
      the largest pages. The mock refuses any other parameter.
    - binary.md has a read, and no search.
    """

    def admit(self, search):
        if search.type == "Binary":
            raise Refusal("Binary has no search", "not-supported")
        if search.type in _ORACLE_PARAMETERS:
            required, optional = _ORACLE_PARAMETERS[search.type]
            if search.criteria.isdisjoint(required):
                raise Refusal("a required parameter is missing")
            if not {name for name, _ in search.parameters} <= {*required, *optional, "_count"}:
                raise Refusal("unsupported parameter")

    def page_size(self, search):
        return min(super().page_size(search), {"Observation": 200, "DiagnosticReport": 100}.get(search.type, 1_000))


_ORACLE_PARAMETERS = {
    "Observation": (("patient", "subject"), ("code", "date", "_lastUpdated", "category")),
    "DiagnosticReport": (("_id", "patient"), ("encounter", "date", "category", "code")),
    "Patient": (
        ("_id", "identifier", "name", "family", "given", "birthdate", "phone", "email", "address-postalcode"),
        ("gender",),
    ),
}


class Medplum(Layer):
    """Medplum, in a project without the feature `transaction-bundles`.

    - Offsets end at 10,000, and a search sorted by `_lastUpdated` pages by cursor: medplum.com/docs/search/
      paginated-search.
    - "Cannot search on Binary resource type": packages/server/src/fhir/search.ts in github.com/medplum/medplum.
    - Without that feature, a transaction is processed entry by entry and answered with 200: the option `transactions`
      that the server passes to @medplum/fhir-router.
    """

    offset_max = 10_000

    def admit(self, search):
        if search.type == "Binary":
            raise Refusal("Cannot search on Binary resource type")
        if search.get("_sort") == "_lastUpdated":  # The server behind lists records in the order of their arrival.
            search.parameters.remove(("_sort", "_lastUpdated"))
        elif max(search.start, int(search.get("_offset", 0))) > self.offset_max:
            raise Refusal("the offset is too large")

    async def transact(self, request):
        bundle, entries, places = json.loads(request.body), [], {}
        for entry in bundle["entry"]:
            text = json.dumps(bundle | {"entry": [entry]})
            for temporary, place in places.items():
                text = text.replace(f'"{temporary}"', f'"{place}"')
            response = await self.behind(replace(request, body=text.encode()))
            if response.status != 200:
                entries.append({"response": {"status": str(response.status), "outcome": json.loads(response.body)}})
                continue
            entries += json.loads(response.body)["entry"]
            place = entries[-1]["response"]["location"].removeprefix(f"{self.base}/").partition("/_history")[0]
            places |= {entry["fullUrl"]: place} if "fullUrl" in entry else {}
        return Response.of({"resourceType": "Bundle", "type": "transaction-response", "entry": entries})


class Azure(Layer):
    """The FHIR service of Azure Health Data Services, from its "Overview of FHIR search" (MicrosoftDocs/azure-docs).

    - A page has at most 1,000 results, and a search sorts by one field only.
    - Only the listed modifiers are supported, and `:identifier` is not among them.
    - An unsupported parameter is ignored, unless the request has `Prefer: handling=strict`.
    """

    def admit(self, search):
        if "," in search.get("_sort", ""):
            raise Refusal("only one field can be sorted by", "not-supported")
        unsupported = [pair for pair in search.parameters if pair[0].endswith((":identifier", ":in", ":not-in"))]
        if unsupported and "handling=strict" in search.headers.get("prefer", ""):
            raise Refusal("unsupported modifier", "not-supported")
        search.parameters = [pair for pair in search.parameters if pair not in unsupported]


class Google(Layer):
    """A FHIR store of the Google Cloud Healthcare API, from the reference of its method `fhir.search`.

    - A page has at most 1,000 results.
    - Resources are indexed asynchronously, so searches miss those whose ids a test puts into `unindexed`.
    """

    unindexed = frozenset()

    def indexed(self, search, resources):
        return [one for one in resources if one["id"] not in self.unindexed]


class HealthLake(Layer):
    """AWS HealthLake, from "FHIR Search Consistency Levels" in its developer guide.

    - While an update waits to be indexed, searches leave the resource out, unless a header asks for strong consistency.
      In the mock, every update waits for ever. With the header it returns the new version, where the product may
      return the one before.
    """

    def indexed(self, search, resources):
        if search.headers.get("x-amz-fhir-history-consistency-level") == "strong":
            return resources
        return [one for one in resources if one.get("meta", {}).get("versionId", "1") == "1"]


MOCKS = {
    "epic": Epic,
    "oracle-health": OracleHealth,
    "medplum": Medplum,
    "azure": Azure,
    "google": Google,
    "healthlake": HealthLake,
}
"""By the name of the gateway's profile."""
