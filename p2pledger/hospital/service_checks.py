"""`doctor`'s checks of a hospital's services. Each service that is set up is used as a client would use it.

A service is set up if config.toml has its section, or if it has listed itself (`service/register.py`).
"""

import json
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

import trio
from prometheus_client.parser import text_string_to_metric_families

from p2pledger.client.expiry import expiry_findings, expiry_in
from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.checks.checkup import Checkup
from p2pledger.custodian.checks.member import MemberCheck
from p2pledger.custodian.checks.state_copies import CopyCheck
from p2pledger.home.config import Address
from p2pledger.home.home import Home
from p2pledger.home.paths import exists, is_dir
from p2pledger.hospital import derived, probes
from p2pledger.hospital.merge_links import check_merge_links
from p2pledger.hospital.partner_checks import check_partners
from p2pledger.hospital.probes import Answer, ProbeFailed
from p2pledger.primitives.errors import Unavailable
from p2pledger.records.judge import state_copy
from p2pledger.service.jobs import FAILING_METRIC
from p2pledger.service.register import Listing, read_listings

JOB_FAILING_S_MAX = 600
"""A job that fails for less than this may only be waiting out a restart."""
_GATEWAY_CHECKS_S = 25.0


@dataclass(frozen=True, slots=True)
class _Kind:
    """What a client asks a service first, and how it knows the right answer from a proxy's error page."""

    name: str
    path: str = ""
    mark: str = ""
    """A text in the answer. `{chain}` stands for the chain's id."""
    status: int = 200
    has_store: bool = False


_KINDS = {
    "gateway": _Kind("gateway", "/metadata", "CapabilityStatement"),
    "portal": _Kind("portal", "/ledger.json", "{chain}"),
    "staff": _Kind("staff server", "/ledger.json", "{chain}", has_store=True),
    "notices": _Kind("notice service", "/notices", "challenge", has_store=True),
    "scim": _Kind("SCIM server", "/Users", "scim", 401, has_store=True),
    "adt": _Kind("ADT receiver"),
}


def service_checks(home: Home, gateways: Sequence[tuple[Path, Listing]] = ()) -> Iterator[tuple[str, MemberCheck]]:
    """Yield the checks by name. `gateways` are further folders, with their settings' addresses. Raises ConfigError."""
    configured = {one.kind: one for one in derived.configured_services(home.config)}
    own, has_run = derived.gateway_folder(home), set[str]()
    for folder in dict.fromkeys([home.layout.root, own, *(folder for folder, _ in gateways)]):
        if folder != home.layout.root and is_dir(folder / state_copy.FOLDER):
            yield "gateway's state copies", partial(_check_gateway_copies, folder)
        for listing in read_listings(folder):
            section = configured.get(listing.kind) if folder in (home.layout.root, own) else None
            if listing.kind in _KINDS and (section or not listing.is_configured):
                has_run.add(listing.kind)
                yield listing.kind, _ServiceCheck(listing, section.base if section else "", listing.file(folder))
    for folder, listing in gateways:
        if not read_listings(folder) and not (folder == own and "gateway" in configured):
            is_shared = bool(home.config.store.url)  # The folder may then be the model for those on other machines.
            yield "gateway", _ServiceCheck(listing, listing.base if is_shared else "", may_be_elsewhere=is_shared)
    for kind, listing in configured.items():
        if kind not in has_run and Address.parse(listing.listen).port:
            is_here = exists(home.layout.vault_lock) and kind not in ("gateway", "portal")
            yield kind, _ServiceCheck(listing, listing.base, may_be_elsewhere=not is_here)
    yield "vault", _check_vault_process
    yield "merge links", check_merge_links
    if home.config.is_hospital:
        yield "settings", _check_folders
        yield "partners", check_partners
    if home.config.staff.base:
        yield "staff", _check_provider
    if home.config.notices.smtp:
        yield "notices", _check_mail_server


@dataclass(frozen=True, slots=True)
class _ServiceCheck:
    """Tries one service on its own port, and then at the URL that its clients use."""

    listing: Listing
    public: str = ""
    file: Path | None = None
    may_be_elsewhere: bool = False

    async def __call__(self, home: Home, _ledger: LedgerClient | None, now_ms: int) -> Checkup:
        health, listing, kind = Checkup(home.card.name), self.listing, _KINDS[self.listing.kind]
        try:
            _note_certificate(health, f"its {kind.name} on {listing.listen}", await self._ask_port(home), now_ms)
        except ProbeFailed as error:
            reason = f"its {kind.name} does not answer on {listing.listen}: {error}"
            if self.may_be_elsewhere and not await self._public_failure(home, health, now_ms):
                health.note(reason, "unless it runs only on other machines, start it")
            else:
                gone = f". If it no longer runs on this machine, delete {self.file}" if self.file else ""
                health.fail(reason, f"read its log, and start it{gone}")
            return health
        if failure := await self._public_failure(home, health, now_ms):
            remedy = "check the proxy in front of it, its certificate, and that this machine can reach that name"
            health.fail(f"its {kind.name} runs, but clients cannot use it at {self.public}: {failure}", remedy)
        try:
            await self._ask_health(health)
        except ProbeFailed as error:
            health.fail(f"the health check of its {kind.name} does not answer: {error}", "read its log, and restart it")
        if not health.findings:
            health.summary[kind.name] = f"answers at {self.public or listing.listen}"
        return health

    async def _ask_port(self, home: Home) -> bytes | None:
        listing = self.listing
        if listing.kind == "adt":
            return await probes.greet_adt(listing.listen, has_tls=listing.has_tls)
        prefix = "" if listing.kind == "portal" else urlsplit(listing.base).path.rstrip("/")
        answer = await probes.get_local(listing.listen, prefix + _KINDS[listing.kind].path, has_tls=listing.has_tls)
        self._require_right(home, answer)
        return answer.certificate

    async def _public_failure(self, home: Home, health: Checkup, now_ms: int) -> str:
        if self.public:
            try:
                answer = await probes.get_public(home, self.public.rstrip("/") + _KINDS[self.listing.kind].path)
                self._require_right(home, answer)
            except ProbeFailed as error:
                return str(error)
            _note_certificate(health, self.public, answer.certificate, now_ms)
        return ""

    def _require_right(self, home: Home, answer: Answer) -> None:
        kind = _KINDS[self.listing.kind]
        if answer.status != kind.status:
            raise ProbeFailed(f"{kind.path} has status {answer.status}")
        if kind.mark.format(chain=home.founding.chain.hex()).encode() not in answer.body:
            raise ProbeFailed("another server answers there")

    async def _ask_health(self, health: Checkup) -> None:
        listing, kind = self.listing, _KINDS[self.listing.kind]
        if (
            kind.has_store
            and (await probes.get_local(listing.listen, "/readyz", has_tls=listing.has_tls)).status != 200
        ):
            health.fail(f"its {kind.name} cannot use its database", "run 'p2pledger store status'")
        if listing.ops_listen and Address.parse(listing.ops_listen).port:
            await _check_jobs(health, kind.name, listing.ops_listen)
            if listing.kind == "gateway":
                await _check_gateway(health, listing.ops_listen)


def _note_certificate(health: Checkup, place: str, certificate: bytes | None, now_ms: int) -> None:
    if certificate is not None:
        health.certificates.append(expiry := expiry_in(place, certificate))
        for is_fault, finding in expiry_findings([expiry], health.member, now_ms):
            (health.findings if is_fault else health.remarks).append(finding)


async def _check_gateway(health: Checkup, ops: str) -> None:
    """Have the running gateway try what it depends on, with the settings and credentials that it really uses."""
    answer = await probes.get_local(ops, "/checks", timeout_s=_GATEWAY_CHECKS_S)
    if answer.status == 404:
        health.note("its gateway runs an earlier release, which cannot check itself", "upgrade and restart it")
        return
    if answer.status != 200:
        raise ProbeFailed(f"/checks has status {answer.status}")
    for one in json.loads(answer.body):
        (health.fail if one["is_fault"] else health.note)(one["reason"], one["remedy"])


async def _check_jobs(health: Checkup, name: str, ops: str) -> None:
    lines = (await probes.get_local(ops, "/metrics")).body.decode(errors="replace").splitlines(keepends=True)
    if "p2pledger_vault_database_up 0.0\n" in lines:  # It may have other credentials than we do, or write other rows.
        health.fail(f"its {name} cannot write to its database", "look for the reason in that service's log")
    for family in text_string_to_metric_families("".join(one for one in lines if one.startswith(FAILING_METRIC))):
        for sample in family.samples:
            if sample.value > JOB_FAILING_S_MAX:
                reason = (
                    f"the job '{sample.labels['task']}' of its {name} has failed for {sample.value // 60:.0f} minutes"
                )
                health.fail(reason, "look for the reason in that service's log")


async def _check_vault_process(home: Home, _ledger: LedgerClient | None, _now_ms: int) -> Checkup:
    """Report the jobs and services that fail in the vault service's process. `record_checks` reports a dead one."""
    health = Checkup(home.card.name)
    with suppress(OSError, ValueError, KeyError, ProbeFailed):
        ops = str(Address(home.config.vault_ops_listen.host, json.loads(home.layout.vault_ports.read_text())["ops"]))
        for line in (await probes.get_local(ops, "/readyz?verbose")).body.decode().splitlines():
            kind, _, reason = line.partition(": ")
            if kind in _KINDS:
                health.fail(f"its {_KINDS[kind].name} cannot run: {reason}", "correct that, and restart the services")
        await _check_jobs(health, "vault service", ops)
    return health


async def _check_folders(home: Home, _ledger: LedgerClient | None, _now_ms: int) -> Checkup:
    from p2pledger.hospital.folders import disagreements

    health = Checkup(home.card.name)
    for reason, remedy in await trio.to_thread.run_sync(lambda: list(disagreements(home)), abandon_on_cancel=True):
        health.fail(reason, remedy)
    return health


async def _check_provider(home: Home, _ledger: LedgerClient | None, now_ms: int) -> Checkup:
    health, issuer = Checkup(home.card.name), home.config.hospital.issuer
    try:
        answer = await probes.get_public(home, f"{issuer.rstrip('/')}/.well-known/openid-configuration")
        if answer.status != 200 or b"authorization_endpoint" not in answer.body:
            raise ProbeFailed(f"it has no discovery document for signing in (status {answer.status})")
        _note_certificate(health, issuer, answer.certificate, now_ms)
    except ProbeFailed as error:
        health.fail(
            f"its staff cannot sign in at {issuer}: {error}", "check the identity provider, and hospital.issuer"
        )
    return health


async def _check_mail_server(home: Home, _ledger: LedgerClient | None, _now_ms: int) -> Checkup:
    from p2pledger.portal.notices.service import NoticeService

    health = Checkup(home.card.name)
    try:
        with trio.fail_after(probes.ANSWER_S):
            await NoticeService(home, home.config.notices, derived.portal_url(home.config)).mail_server().check()
    except (Unavailable, trio.TooSlowError) as error:
        reason = str(error) or "the mail server does not answer in time"
        health.fail(f"its patients get no e-mail notices: {reason}", "check the mail server, and [notices]")
    return health


async def _check_gateway_copies(folder: Path, home: Home, ledger: LedgerClient | None, now_ms: int) -> Checkup:
    from p2pledger.gateway.folder import STAFF
    from p2pledger.gateway.people.staff_keys import StaffKeys

    health, secret = Checkup(home.card.name), StaffKeys.load(folder / STAFF, home.card.organisation).copy_secret()
    await CopyCheck(health, home, ledger, now_ms).folder(folder, state_copy.copy_keys(secret, home.founding.chain))
    return health
