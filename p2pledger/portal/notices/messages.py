"""Compose the e-mails in the patient's language. None names a patient, a reader, a record or a time."""

from dataclasses import dataclass

from p2pledger.i18n import Language
from p2pledger.portal.notices.smtp import OutgoingMail


@dataclass(frozen=True, slots=True)
class Letterhead:
    """The name of the sending organisation, and the URL of its patient portal."""

    organisation: str
    pages: str

    def code(self, reader: str, language: str, code: str) -> OutgoingMail:
        """Return the e-mail with the code that proves that a patient controls an address."""
        return self._letter(reader, language, "code", code=code)

    def notice(self, reader: str, language: str) -> OutgoingMail:
        """Return the access notice. It is the same for one request or many, whether granted or refused."""
        return self._letter(reader, language, "asked", pages=self.pages)

    def warning(self, reader: str, language: str) -> OutgoingMail:
        """Return the warning that the desk or the guardians have started to replace the patient's key."""
        return self._letter(reader, language, "recovery", pages=self.pages)

    def _letter(self, reader: str, language: str, kind: str, **values: str) -> OutgoingMail:
        say = Language(language).say
        subject, text = say(f"notices.mail.{kind}.subject"), say(f"notices.mail.{kind}.text", **values)
        return OutgoingMail(reader, language, subject, f"{text}\n\n{self.organisation}\n")
