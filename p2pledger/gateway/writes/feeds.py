"""Remember which programs write, so that `doctor` can name those that are not declared as sources."""

from collections.abc import Collection
from dataclasses import dataclass, field

from p2pledger.gateway.hints import Hints, HintTable
from p2pledger.service.database.checks import StoreFinding
from p2pledger.service.http.auth.tokens import Bearer
from p2pledger.service.http.errors import RequestError

_WRITERS = HintTable("writing programs", 30 * 24 * 3600, texts_max=10_000, is_constant=True)


@dataclass(frozen=True, slots=True)
class Feeds:
    """The programs that have tried to write through any of the hospital's gateways."""

    hints: Hints = field(default_factory=Hints)

    def note(self, caller: Bearer) -> None:
        """Remember a writer, if it is a program."""
        if caller.is_service:
            self.hints.note(_WRITERS, {(caller.subject,): ("",)})

    async def findings(self, undeclared: Collection[str]) -> list[StoreFinding]:
        """Return a finding for each of these programs that writes."""
        keys = [(one,) for one in undeclared]
        try:
            found = await self.hints.find(_WRITERS, keys)
        except RequestError:  # The database's outage is a finding of its own.
            found = self.hints.own(_WRITERS, keys)
        return [
            StoreFinding(
                f"the program '{name}' writes records but is not declared as a source, so a patient's restriction can "
                "stop its messages",
                f"under [services.{name}], set source = true for a system of the hospital, or else source = false",
            )
            for (name,) in sorted(found)
        ]
