"""The sections of config.toml that describe a hospital. `hospital/derived.py` works out the rest from them."""

from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from p2pledger.network.outgoing_settings import OutgoingSection


class _Section(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A table in config.toml."""


class HospitalSection(_Section, frozen=True):
    """What all of a hospital's services share. With this section, the vault service also receives `[adt]`, and asks
    the other members' published nodes while its own is down. Run 'p2pledger member setup' after each change.
    """

    host: str = ""
    """The DNS name or IP address at which other members reach this machine, which `member setup` publishes. Leave it
    empty if you publish other addresses with `member publish`.
    """
    issuer: str = ""
    """The issuer URL of your identity provider, exactly as it appears in its tokens."""
    subject_claim: str = "sub"
    """The claim that names a person as the staff list does, such as `oid` for Entra ID. Choose one that users cannot
    edit.
    """
    record_numbers: str = ""
    """The identifier system of your medical record numbers. Empty: the only system in `adt.systems`."""
    gateway_folder: str = ""
    """The gateway's folder, absolute or relative to the home. Empty: the home's path followed by `-gateway`."""
    portal_folder: str = ""
    """The portal's folder. Empty: the home's path followed by `-portal`."""


class PartnerSection(_Section, frozen=True):
    """Another hospital with which you share charts, under its name in the consortium. Your staff ask it about their
    patients, and its staff may ask you. Consents decide what either sees.
    """

    keys: tuple[str, ...] = ()
    """The keys with which its consoles and its gateway ask your vault service. Its `member setup` prints them."""
    gateway: str = ""
    """The base URL of its gateway, if its records are on a FHIR server."""
    portal: str = ""
    """The URL of its portal, so that a patient of both hospitals sees both in yours."""
    vault: str = ""
    """The host:port of its vault service. Empty: the address that it has published."""


class PortalSection(_Section, frozen=True):
    """The patients' portal, a process without keys. Paths are relative to the portal's folder."""

    base: str = ""
    """The portal's public URL, such as https://portal.city.example. Required."""
    listen: str = "127.0.0.1:7428"
    """The host:port for your HTTPS proxy."""
    ops_listen: str = "127.0.0.1:7430"
    """The host:port of its health checks and metrics, on loopback unless `ops.allow_remote` is set."""
    proxied: bool | None = None
    """Whether all requests come through one proxy, which adds X-Forwarded-For. If not set: whether `base` is HTTPS."""
    title: str = ""
    """The name at the top of every page. Empty: your name in the consortium."""
    network: bool = False
    """Whether to also serve the network page and its read-only API, to every visitor."""
    names: tuple[str, ...] = ()
    """Files of staff names from 'portal sign-names', besides the names that staff consoles publish."""
    outgoing: OutgoingSection | None = None
    """Replaces `[outgoing]` for the portal, which may not be able to read the same files."""


class StaffSection(_Section, frozen=True):
    """The staff consoles. They use the organisation's keys, so only your internal network should reach them."""

    base: str = ""
    """The URL at which browsers reach the consoles, such as https://staff.city.example. Required."""
    client_id: str = "consoles"
    """The consoles' client id at the identity provider."""
    client_secret: str = ""
    """A private file with the client secret, if there is one, absolute or relative to the home."""
    operators: tuple[str, ...] = ()
    """The token subjects of the people who may approve devices and see `doctor`'s findings."""
    listen: str = "127.0.0.1:7419"
    """The host:port for your HTTPS proxy."""
    proxied: bool | None = None
    """Whether all requests come through one proxy, which adds X-Forwarded-For. If not set: whether `base` is HTTPS."""
    names: tuple[str, ...] = ()
    """Files of staff names from 'portal sign-names', for people who have no other name."""
    font: str = ""
    """A TrueType font for PDFs with letters outside Western European scripts."""
    own_process: bool = False
    """Whether you run 'portal staff serve' yourself, instead of leaving the consoles to the vault service. They then
    open emergency notes and other hospitals' records even while that service is down.
    """


class NoticesSection(_Section, frozen=True):
    """E-mail notices to patients, which the vault service sends. The mail server's login, if it needs one, is in the
    variables P2PLEDGER_SMTP_USER and P2PLEDGER_SMTP_PASSWORD.
    """

    smtp: str = ""
    """The host:port of your mail server. Required."""
    sender: str = ""
    """The sender address of the e-mails. Required."""
    security: Literal["starttls", "tls", "none"] = "starttls"
    """How to encrypt the connection. `none` is only for a mail server on this machine."""
    authorities: str = ""
    """A PEM file with the authorities to trust instead of this machine's, absolute or relative to the home."""
    bundle_s: Annotated[int, Meta(ge=1, le=86_400)] = 900
    """Each patient gets at most one notice in this many seconds."""
    listen: str = "127.0.0.1:7429"
    """The loopback address to which the portal passes patients' requests."""


class ScimSection(_Section, frozen=True):
    """The SCIM server in the vault service, to which your identity provider pushes users and groups."""

    base: str = ""
    """The URL at which the provider reaches it, such as https://scim.city.example/scim/v2. Required."""
    listen: str = "127.0.0.1:7418"
    """The host:port to listen on. An address other than loopback needs `certificate` or `proxied`."""
    certificate: str = ""
    """A PEM file with the TLS certificate and its key, absolute or relative to the home."""
    proxied: bool = False
    """Whether a proxy on another machine provides TLS, and gets plain HTTP."""


class BackupSection(_Section, frozen=True):
    """Where 'p2pledger member backup' writes. The packages run it every night, and `doctor` fails if they do not."""

    to: str = ""
    """The folder for all backups, on another disk. Required."""
    keys: str = ""
    """The folder for the keys of the vault's backups, at another site. Empty: `keys` in that folder."""
    keep: Annotated[int, Meta(ge=1, le=100_000)] = 7
    """How many backups to keep, besides the newest complete one."""


REQUIRED = {
    "gateway": ("gateway.base", "hospital.issuer"),
    "portal": ("portal.base",),
    "staff": ("staff.base", "hospital.issuer"),
    "notices": ("notices.smtp", "notices.sender", "portal.base"),
    "scim": ("scim.base",),
    "backup": ("backup.to",),
}
"""The sections that switch something on, each with the settings that it then needs."""
