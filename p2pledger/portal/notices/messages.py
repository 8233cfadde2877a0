"""Compose the e-mails in the patient's language. None names a patient, a reader, a record or a time."""

from dataclasses import dataclass

from p2pledger.health.i18n import Language
from p2pledger.portal.notices.smtp import OutgoingMail


@dataclass(frozen=True, slots=True)
class Letterhead:
    """Composes the e-mails, with the sending organisation's name and the URL of its patient portal."""

    organisation: str
    portal_url: str

    def code(self, recipient: str, language: str, code: str) -> OutgoingMail:
        """Return the e-mail with the code that proves that a patient controls an address."""
        return self._compose(recipient, language, "code", code=code)

    def notice(self, recipient: str, language: str) -> OutgoingMail:
        """Return the access notice. It is the same for one request or many, whether granted or refused."""
        return self._compose(recipient, language, "asked", pages=self.portal_url)

    def warning(self, recipient: str, language: str) -> OutgoingMail:
        """Return the warning that the registration desk or the guardians have started to replace the patient's key."""
        return self._compose(recipient, language, "recovery", pages=self.portal_url)

    def _compose(self, recipient: str, language: str, kind: str, **values: str) -> OutgoingMail:
        say = Language(language).say
        subject, text = say(f"notices.mail.{kind}.subject"), say(f"notices.mail.{kind}.text", **values)
        return OutgoingMail(recipient, language, subject, f"{text}\n\n{self.organisation}\n")
