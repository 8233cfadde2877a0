"""Compose the two e-mails in the patient's language. Neither names a patient, a reader, a record or a time."""

from dataclasses import dataclass

from p2pledger.i18n import Language
from p2pledger.portal.notices.smtp import MailLetter


@dataclass(frozen=True, slots=True)
class Letterhead:
    """The name of the sending organisation, and the URL of its patient portal."""

    house: str
    pages: str

    def code(self, reader: str, language: str, code: str) -> MailLetter:
        """Return the e-mail with the code that proves that a patient controls an address."""
        return self._letter(reader, language, "code", code=code)

    def notice(self, reader: str, language: str) -> MailLetter:
        """Return the access notice. It is the same for one request or many, whether granted or refused."""
        return self._letter(reader, language, "asked", pages=self.pages)

    def _letter(self, reader: str, language: str, kind: str, **values: str) -> MailLetter:
        say = Language(language).say
        subject, text = say(f"notices.mail.{kind}.subject"), say(f"notices.mail.{kind}.text", **values)
        return MailLetter(reader, language, subject, f"{text}\n\n{self.house}\n")
