"""Credentialing: an agency verifies each provider's licence once, and every member and contract can rely on that."""

from typing import NamedTuple

from p2pledger.contracts import Call, Code, Hash, Id, Index, Table, action, emit, require


class Licence(NamedTuple):
    """What the agency has verified. The provider's name and documents are in the papers, which stay off the chain."""

    status: str
    until_ms: int
    region: Code
    agency: Id
    papers: Hash


class Privilege(NamedTuple):
    npi: Code
    hospital: Id


class Changed(NamedTuple):
    npi: Code
    status: str


licences = Table[Code, Licence](public=True)
by_status = Index(licences, "status", "until_ms")
privileges = Table[Privilege, int]()
by_hospital = Index(privileges, "hospital")


@action
def verify(call: Call, npi: Code, region: Code, until_ms: int, papers: Hash) -> None:
    """Record or renew the licence of the provider with this National Provider Identifier."""
    require(call.kind == "agency", "only an agency verifies licences")
    require(call.time_ms < until_ms, "this licence has expired")
    require(npi not in licences or licences[npi].agency == call.organisation, "another agency keeps this licence")
    licences[npi] = Licence("valid", until_ms, region, call.organisation, papers)
    emit(Changed(npi, "valid"))


@action
def revoke(call: Call, npi: Code) -> None:
    """Revoke a licence."""
    require(npi in licences, "this provider has no licence")
    found = licences[npi]
    require(call.caller == found.agency, "only the agency that verified a licence can revoke it")
    licences[npi] = found._replace(status="revoked")
    emit(Changed(npi, "revoked"))


@action
def grant_privilege(call: Call, npi: Code) -> None:
    """Let a licensed provider practise at the calling hospital."""
    require(call.kind == "hospital", "only a hospital grants privileges")
    require(npi in licences, "this provider has no licence")
    found = licences[npi]
    require(found.status == "valid" and call.time_ms < found.until_ms, "this provider's licence is not valid")
    privileges[Privilege(npi, call.organisation)] = call.time_ms


@action
def end_privilege(call: Call, npi: Code) -> None:
    """End a provider's privilege at the calling hospital."""
    require(Privilege(npi, call.caller) in privileges, "this provider has no privilege at your hospital")
    del privileges[Privilege(npi, call.caller)]
