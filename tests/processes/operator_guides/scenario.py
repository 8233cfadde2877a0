"""Four members found a consortium. City Hospital stores records, loses its site, is restored, and moves."""

import compileall
import json
import os
import shutil
import ssl
from copy import copy
from functools import partial

import trio
from anycorn.config import Config
from starlette.applications import Starlette
from starlette.routing import Mount

from p2pledger.demo.r4_server import R4Server
from p2pledger.demo.reference.systems import receive_mail
from p2pledger.demo.sign_in import PasswordlessProvider
from p2pledger.service.http.server import serve_at
from tests.generated.maintenance.processes import Daemon, note, until
from tests.processes.hospital.two_machines import network
from tests.processes.operator_guides import first_patient, procedures
from tests.processes.operator_guides.hosts import ROOT, Host
from tests.processes.operator_guides.members import HOME, NAMES, Operator
from tests.processes.operator_guides.pages import unused_blocks
from tests.processes.operator_guides.records import CHART, Records
from tests.support.namespaces import issue_certificate, sh

_PROXIED = {"fhir.city.example": 8443, "portal.city.example": 7428, "staff.city.example": 7419}
_ADDRESSES = {
    **{f"ledger.{member}.example": f"10.0.0.{number}" for number, member in enumerate(NAMES, start=1)},
    "ledger2.city.example": "10.0.0.5",
    "laptop": "10.0.0.6",
    "login.city.example": network.BALANCER,
    "fhir.internal": network.BALANCER,
    "mail.city.example": network.BALANCER,
    **dict.fromkeys(["localhost", *_PROXIED], "127.0.0.1"),
}
EARLY, LATE = "before-the-backup", "after-the-backup"


class Region:
    """The network, City Hospital's identity provider and FHIR server, and the machines that are switched on."""

    def __init__(self, folder):
        self._folder, self.hosts = folder, []
        network.create_bridge()
        (folder / "hosts").write_text("".join(f"{address} {name}\n" for name, address in _ADDRESSES.items()))
        sh("mount", "--bind", folder / "hosts", "/etc/hosts")
        sh("mount", "-t", "tmpfs", "none", "/etc/ssl/certs")
        pem = folder / "tls.pem"
        os.environ["SSL_CERT_FILE"] = "/etc/ssl/certs/ca-certificates.crt"
        issue_certificate(os.environ["SSL_CERT_FILE"], pem, "login.city.example", "mail.city.example", *_PROXIED)
        sh("openssl", "rehash", "/etc/ssl/certs")
        people = {"p.novak": "Petra Novak", "s.meier": "Sam Meier"}
        url, return_to = "https://login.city.example/realms/staff", f"{first_patient.STAFF}/staff/signed-in"
        provider, upstream = PasswordlessProvider(url, "consoles", return_to, people), R4Server([CHART])
        self.issuer = copy(provider.issuer)
        self.issuer.audience = "https://fhir.city.example/r4"
        mounted = Starlette(routes=[Mount("/realms/staff", provider.app())])
        self._serve("provider", mounted, 443, certfile=str(pem), keyfile=str(pem))
        for record in first_patient.CHART:
            upstream.put(record)
        self._serve("upstream", upstream.app(), 8080)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(pem)
        mail = partial(trio.serve_ssl_over_tcp, partial(receive_mail, []), 465, tls, host=network.BALANCER)
        Daemon(partial(trio.run, mail), folder / "mail.log")

    def _start_proxy(self, host):
        """Give a machine the HTTPS proxy that the guide asks for."""
        lines = ["global", "maxconn 200", "nbthread 1", "listen https", "mode http", "option forwardfor"]
        lines += ["bind 127.0.0.1:443 ssl crt /srv/admin/tls.pem"]
        for name, port in _PROXIED.items():
            lines += [f"use-server {name} if {{ hdr(host) {name} }}", f"server {name} 127.0.0.1:{port} weight 0"]
        host.path("/srv/admin/haproxy.cfg").write_text("\n".join([*lines, ""]))
        shutil.copy(self._folder / "tls.pem", host.path("/srv/admin"))

        def run():
            with host.machine.entered():
                os.execvp("haproxy", ["haproxy", "-f", "/srv/admin/haproxy.cfg"])

        Daemon(run, self._folder / f"{host.name}-proxy.log")

    def _serve(self, name, app, port, **settings):
        config = Config.from_mapping(bind=f"{network.BALANCER}:{port}", **settings)
        Daemon(partial(trio.run, serve_at, app, config), self._folder / f"{name}.log")

    def install(self, name, host_name):
        """Switch on a new machine. As in real life, the account p2pledger has another id on each."""
        self.hosts.append(Host(name, _ADDRESSES[host_name], self._folder, account_id=900 + len(self.hosts)))
        return self.hosts[-1]

    def operator(self, member, name, host_name):
        operator = Operator(member, self.install(name, host_name))
        procedures.prepare_shell(operator)
        if member == "city":
            self._start_proxy(operator.host)
        return operator


def run(folder):
    compileall.compile_dir(ROOT / "p2pledger", quiet=1)  # The account cannot, and would compile for every command.
    region = Region(folder)
    try:
        follow_the_guides(region)
    finally:
        ended = [service for host in region.hosts for service in host.cut_power()]
    assert not ended, f"these services have ended by themselves: {ended}"
    assert not unused_blocks()


def follow_the_guides(region):
    city, *others = (region.operator(member, member, f"ledger.{member}.example") for member in NAMES)
    found(city, others)
    set_up(city, others)
    first_patient.admit_read_and_block(city, region.issuer)
    procedures.name_replica(city)
    records = Records(city.host, region.install("laptop", "laptop"), region.issuer)
    back_up(city, records)
    city = lose_and_restore(region, city, records)
    city = move(region, city, records)
    restore_vault_alone(city)
    for operator in (city, others[0]):
        procedures.await_doctor(operator)
    erase_across_a_restart(city, records)


def found(city, others):
    procedures.create_keys(city, others)
    procedures.assemble_genesis(city, others)
    procedures.sign_genesis(city, others)
    procedures.start_nodes([city, *others])
    for operator in (city, *others):
        operator.host.succeed("cd /srv/admin")  # The other pages must not depend on this page's working directory.


def set_up(city, others):
    for operator in (city, *others):
        procedures.open_ports(operator)
        procedures.describe(operator)
    for operator in others:
        procedures.publish_addresses(operator)
    procedures.start_hospital(city)
    for operator in (city, others[0]):
        procedures.await_doctor(operator)
        procedures.make_first_backup(operator)


def back_up(city, records):
    """Leave one record in the off-site copy, and another only in the vault and its replica."""
    records.store(EARLY)
    assert records.from_vault(EARLY) == [EARLY]
    records.read_through_gateway(city.host)
    procedures.back_up(city)
    sh("cp", "-a", city.host.path("/mnt/backup"), city.host.path("/mnt/tape"))
    assert procedures.count_drilled_records(city) == 1


def lose_and_restore(region, lost, records):
    """Only the tape and the other site's folder survive. The new machine gets the old one's address."""
    backed_up = vault_of(lost)
    records.store(LATE)
    stored = vault_of(lost)
    note("--- City Hospital's site is lost")
    assert not lost.host.cut_power()
    city = region.operator("city", "restored", "ledger.city.example")
    lost.host.path("/mnt/tape").rename(city.host.path("/mnt/backup"))
    lost.host.path("/mnt/other-site").rename(city.host.path("/mnt/other-site"))

    def check_restored_vault():
        assert vault_of(city) == backed_up != stored

    procedures.restore(city, check_restored_vault)
    assert vault_of(city) == stored
    require_service(city, records)
    return city


def move(region, old, records):
    """The new machine has another name and address, and nobody else changes a setting."""
    city = region.operator("city", "moved", "ledger2.city.example")
    stored = vault_of(old)
    procedures.move(old, city)
    assert not [*old.host.path("/var/lib").iterdir(), *old.host.cut_power()]
    assert vault_of(city) == stored
    require_service(city, records)
    return city


def require_service(city, records):
    assert records.from_vault(LATE) == [LATE, EARLY]
    records.read_through_gateway(city.host)
    procedures.back_up(city)


def restore_vault_alone(city):
    stored = vault_of(city)

    def lose_vault():
        for folder in city.host.path(HOME / "vault" / "objects").iterdir():
            shutil.rmtree(folder)
        assert vault_of(city) != stored

    procedures.back_up_vault(city, lose_vault)
    assert vault_of(city) == stored


def erase_across_a_restart(city, records):
    """The vault service, confined by its unit, must replace the backups and their keys at the other site."""
    host = city.host

    def files():
        return {*host.path("/mnt/backup").rglob("*.p2pb")}, {*host.path("/mnt/other-site/keys").iterdir()}

    def is_certified():
        """The list has only unfinished erasures."""
        return json.loads(host.succeed("p2pledger erase status --output json")) == []

    before, log = files(), host.path("/run/units/p2pledger-vault.service.log")
    records.decide_erasure(LATE, host)
    host.succeed("systemctl restart p2pledger-vault")
    until(is_certified, "both holders certify the erasure")
    for old, new in zip(before, files(), strict=True):
        assert old - new and new - old, log.read_text()[-1500:]
    until(lambda: "an erasure has made the vault" in log.read_text(), "its doctor asks for a new off-site copy")
    assert "state-copies" not in log.read_text(), "the unit may only read the gateway's folder"


def vault_of(operator):
    """Return the files in the member's own vault. A read proves nothing about them, because a replica may serve it."""
    vault = operator.host.path(HOME / "vault")
    files = [*vault.glob("objects/**/*"), *vault.glob("manifests/**/*")]
    return {file.relative_to(vault): file.read_bytes() for file in files if file.is_file()}
