"""Hands letters to the organisation's mail server. Its answers may name the reader, so errors do not quote them."""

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

from p2pledger.node.config import Address
from p2pledger.primitives.errors import ConfigError, Unavailable

Security = Literal["starttls", "tls", "none"]

ADDRESS_CHARACTERS_MAX = 254
"""RFC 5321."""
SILENCE_S = 10.0
_ATOM = r"[A-Za-z0-9#$&'*+/=?^_`{|}~-]+"
"""Without % and !, by which some servers pass mail on."""
_LABEL = r"[A-Za-z0-9](?:[A-Za-z0-9-]{0,61}[A-Za-z0-9])?"
_ADDRESS = re.compile(rf"{_ATOM}(?:\.{_ATOM})*@{_LABEL}(?:\.{_LABEL})+")


class ReaderRefused(Unavailable):
    """The server works, but takes no letter for this address."""


def is_mail_address(text: str) -> bool:
    """Whether it is one plain address in ASCII. `=?` would begin an encoded word, which can hide another."""
    return len(text) <= ADDRESS_CHARACTERS_MAX and "=?" not in text and _ADDRESS.fullmatch(text) is not None


@dataclass(frozen=True, slots=True)
class MailLetter:
    """Plain text for one reader."""

    reader: str = field(repr=False)
    language: str
    subject: str
    text: str = field(repr=False)


@dataclass(frozen=True, slots=True)
class MailServer:
    """Where letters go, and from whom they are. Raises ConfigError."""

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
            raise ConfigError(f"the sender {self.sender!r} is not one plain e-mail address")
        if self.login is not None and not "".join(self.login).isascii():
            raise ConfigError("user and password for the mail server must be ASCII")
        try:
            self._tls()
        except OSError as error:
            raise ConfigError(f"{self.authorities} cannot be read as certificates: {error.strerror}") from error

    async def send(self, letter: MailLetter) -> None:
        """The server has taken it when this returns. Raises ReaderRefused, Unavailable."""
        await trio.to_thread.run_sync(self._send, letter)

    def _send(self, letter: MailLetter) -> None:
        try:
            with closing(self._connected()) as server:
                if self.security == "starttls":
                    server.starttls(context=self._tls())
                if self.login is not None:
                    server.login(*self.login)
                server.send_message(self._message(letter), self.sender, [letter.reader])
                with suppress(OSError):  # it has the letter
                    server.quit()
        except smtplib.SMTPRecipientsRefused as error:
            raise ReaderRefused(f"the mail server refuses a reader: {error.recipients[letter.reader][0]}") from None
        except smtplib.SMTPDataError as error:
            raise ReaderRefused(f"the mail server refuses a letter: {error.smtp_code}") from None
        except OSError as error:
            raise Unavailable(f"mail server {self.address}: {_cause(error)}") from None

    def _connected(self) -> smtplib.SMTP:
        host, port = self.address
        if self.security == "tls":
            return smtplib.SMTP_SSL(host, port, self._domain, timeout=SILENCE_S, context=self._tls())
        return smtplib.SMTP(host, port, self._domain, timeout=SILENCE_S)

    def _tls(self) -> ssl.SSLContext:
        return ssl.create_default_context(cafile=self.authorities)

    @property
    def _domain(self) -> str:
        return self.sender.rpartition("@")[2]

    def _message(self, letter: MailLetter) -> EmailMessage:
        message = EmailMessage(SMTP.clone(cte_type="7bit"))
        message["From"] = self.sender
        message["To"] = letter.reader
        message["Subject"] = letter.subject
        message["Date"] = formatdate(usegmt=True)
        message["Message-ID"] = make_msgid(domain=self._domain)
        message["Auto-Submitted"] = "auto-generated"
        message.set_content(letter.text)
        message["Content-Language"] = letter.language
        return message


def _cause(error: OSError) -> str:
    match error:
        case smtplib.SMTPAuthenticationError():
            return f"it refuses user or password: {error.smtp_code}"
        case smtplib.SMTPResponseException():
            return f"it answers {error.smtp_code}"
        case _:
            return error.strerror or str(error)
