"""Submit e-mails to the organisation's mail server.

The server's replies may name the recipient, so errors give only their codes.
"""

import re
import smtplib
import ssl
from contextlib import closing, suppress
from dataclasses import dataclass, field
from email.message import EmailMessage
from email.policy import SMTP
from email.utils import formatdate, make_msgid
from pathlib import Path
from typing import Literal

import trio

from p2pledger.home.config import Address
from p2pledger.moved import names_of
from p2pledger.network.authorities import verifying_context
from p2pledger.primitives.errors import ConfigError, Unavailable

Security = Literal["starttls", "tls", "none"]

ADDRESS_CHARACTERS_MAX = 254
"""The limit in RFC 5321."""
REPLY_TIMEOUT_S = 300.0
"""How long to wait for the greeting and for the reply to a command (RFC 5321, section 4.5.3.2)."""
ACCEPT_TIMEOUT_S = 600.0
"""How long to wait for the server to accept a message. Giving up earlier causes duplicates (section 4.5.3.2.6)."""
QUIT_S = 2.0
"""How long to wait for the reply to QUIT. The message is already accepted, so the reply does not matter."""
_OK, _WILL_FORWARD = 250, 251
_ATOM = r"[A-Za-z0-9#$&'*+/=?^_`{|}~-]+"
"""The characters of a local part, except % and !, which some servers treat as routing instructions."""
_LABEL = r"[A-Za-z0-9](?:[A-Za-z0-9-]{0,61}[A-Za-z0-9])?"
_ADDRESS = re.compile(rf"{_ATOM}(?:\.{_ATOM})*@{_LABEL}(?:\.{_LABEL})+")


class RecipientRefused(Unavailable):
    """The server works, but refuses this recipient or this message."""


class DeliveryUnconfirmed(Unavailable):
    """The server did not reply to the message in time, and may or may not deliver it."""


def is_mail_address(text: str) -> bool:
    """Return whether this is one plain ASCII address. `=?` is refused, as an encoded word could hide another."""
    return len(text) <= ADDRESS_CHARACTERS_MAX and "=?" not in text and _ADDRESS.fullmatch(text) is not None


@dataclass(frozen=True, slots=True)
class OutgoingMail:
    """A plain-text e-mail for one recipient."""

    recipient: str = field(repr=False)
    language: str
    subject: str
    text: str = field(repr=False)


@dataclass(frozen=True, slots=True)
class MailServer:
    """The mail server's settings and the sender's address. Raises ConfigError if they are invalid or insecure."""

    address: Address
    security: Security
    sender: str
    login: tuple[str, str] | None = field(default=None, repr=False)
    authorities: Path | None = None
    """Certificates to trust instead of the system's."""

    def __post_init__(self) -> None:
        if self.security == "none" and not self.address.is_loopback:
            raise ConfigError(f"mail server {self.address} is on another machine, so it needs starttls or tls")
        if not is_mail_address(self.sender):
            raise ConfigError(f"the sender {self.sender!r} is not a single, plain e-mail address")
        if self.login is not None and not "".join(self.login).isascii():
            raise ConfigError("the user name and password for the mail server must be ASCII")
        try:
            self._tls()
        except OSError as error:
            raise ConfigError(f"{self.authorities} cannot be read as certificates: {error.strerror}") from error

    async def send(self, mail: OutgoingMail) -> None:
        """Send an e-mail and wait until the server accepts it, for as long as SMTP allows.

        Raises RecipientRefused, DeliveryUnconfirmed or Unavailable. If the call is cancelled, the e-mail may still be
        sent.
        """
        # The thread can wait for minutes, so it must neither delay a shutdown nor use up trio's shared thread pool.
        await trio.to_thread.run_sync(self._send, mail, abandon_on_cancel=True, limiter=trio.CapacityLimiter(1))

    async def check(self) -> None:
        """Connect and log in, without sending anything. Raises Unavailable."""
        await trio.to_thread.run_sync(self._send, None, abandon_on_cancel=True)

    def _send(self, mail: OutgoingMail | None) -> None:
        try:
            with closing(self._connect()) as server:
                if self.security == "starttls":
                    server.starttls(context=self._tls())
                if self.login is not None:
                    server.login(*self.login)
                if mail is not None:
                    self._transfer(server, mail)
                with suppress(OSError):
                    _set_timeout(server, QUIT_S)
                    server.quit()
        except smtplib.SMTPDataError as error:
            raise RecipientRefused(f"the mail server refused the message with code {error.smtp_code}") from None
        except OSError as error:
            raise Unavailable(f"mail server {self.address}: {_cause(error)}") from None

    def _transfer(self, server: smtplib.SMTP, mail: OutgoingMail) -> None:
        """Run the mail transaction step by step, because its last step has its own timeout."""
        server.ehlo_or_helo_if_needed()
        code, reply = server.mail(self.sender)
        if code != _OK:
            raise smtplib.SMTPSenderRefused(code, reply, self.sender)
        code, _ = server.rcpt(mail.recipient)
        if code not in (_OK, _WILL_FORWARD):
            raise RecipientRefused(f"the mail server refused the recipient with code {code}")
        _set_timeout(server, ACCEPT_TIMEOUT_S)
        try:
            code, reply = server.data(self._message(mail).as_bytes())
        except smtplib.SMTPServerDisconnected as error:
            if _is_timeout(error):
                raise DeliveryUnconfirmed(
                    f"mail server {self.address} did not confirm a message within {ACCEPT_TIMEOUT_S:g} s"
                ) from None
            raise
        if code != _OK:
            raise smtplib.SMTPDataError(code, reply)

    def _connect(self) -> smtplib.SMTP:
        host, port = self.address
        if self.security == "tls":
            return smtplib.SMTP_SSL(host, port, self._domain, timeout=REPLY_TIMEOUT_S, context=self._tls())
        return smtplib.SMTP(host, port, self._domain, timeout=REPLY_TIMEOUT_S)

    def _tls(self) -> ssl.SSLContext:
        return verifying_context(self.authorities)

    @property
    def _domain(self) -> str:
        return self.sender.rpartition("@")[2]

    def _message(self, mail: OutgoingMail) -> EmailMessage:
        message = EmailMessage(SMTP.clone(cte_type="7bit"))
        message["From"] = self.sender
        message["To"] = mail.recipient
        message["Subject"] = mail.subject
        message["Date"] = formatdate(usegmt=True)
        message["Message-ID"] = make_msgid(domain=self._domain)
        message["Auto-Submitted"] = "auto-generated"
        message.set_content(mail.text)
        message["Content-Language"] = mail.language
        return message


def _set_timeout(server: smtplib.SMTP, timeout_s: float) -> None:
    if server.sock is not None:
        server.sock.settimeout(timeout_s)


def _is_timeout(error: OSError) -> bool:
    """Return whether the error is a timeout, which smtplib reports as a lost connection."""
    return isinstance(error, TimeoutError) or isinstance(error.__context__, TimeoutError)


def _cause(error: OSError) -> str:
    if _is_timeout(error):
        return "timed out waiting for a reply"
    match error:
        case smtplib.SMTPAuthenticationError():
            return f"it refused the user or password with code {error.smtp_code}"
        case smtplib.SMTPResponseException():
            return f"it replied with code {error.smtp_code}"
        case _:
            return error.strerror or str(error)


__getattr__ = names_of(__name__)
