"""The two letters, in the patient's language. Neither names a patient, a reader, a record or a time."""

from dataclasses import dataclass

from p2pledger.i18n import Language
from p2pledger.portal.notices.smtp import MailLetter


@dataclass(frozen=True, slots=True)
class Letterhead:
    """Who writes, and where its patients find the pages."""

    house: str
    pages: str

    def code(self, reader: str, language: str, code: str) -> MailLetter:
        """Whoever can read it has this address."""
        return self._letter(reader, language, "code", code=code)

    def notice(self, reader: str, language: str) -> MailLetter:
        """The same for one access and for many, allowed or refused."""
        return self._letter(reader, language, "asked", pages=self.pages)

    def _letter(self, reader: str, language: str, kind: str, **values: str) -> MailLetter:
        say = Language(language).say
        subject, text = say(f"notices.mail.{kind}.subject"), say(f"notices.mail.{kind}.text", **values)
        return MailLetter(reader, language, subject, f"{text}\n\n{self.house}\n")
