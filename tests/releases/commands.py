"""The commands of the releases that read the chain, with something that their output must contain.

They have the names of release 0.2.0, which 0.3.0 still accepts.
"""

from dataclasses import dataclass

from tests.releases.consortium import Consortium
from tests.releases.programs import Result
from tests.releases.steps.enrolment import PAPER_PATIENT
from tests.support.ledger.ledger import id16


@dataclass(frozen=True)
class Command:
    who: str
    words: str
    """With `{NAME}` for the id of a person in the scenario, and `{file}` for a file that does not exist yet."""
    shows: str = ""
    since: str = "0.2.0"

    def run(self, consortium: Consortium, release: str) -> Result:
        """Run the command of a release."""
        names = {name: one.did.hex() for name, one in consortium.chain.people.items()}
        names |= {"paper": PAPER_PATIENT.hex(), "file": consortium.folder / f"{release}-{id16(self.words).hex()}"}
        words = [word.format_map(names) for word in self.words.split()]
        return consortium.releases[release].run(*words, *consortium.acting(self.who))

    def __str__(self) -> str:
        return self.words


READING = (
    Command("City", "status", "Lakeside"),
    Command("City", "members list", "Lakeside"),
    Command("City", "proposals list", "999"),
    Command("City", "sharing status", "1"),
    Command("City", "block tail -n 3", "transactions"),
    Command("doctor", "identity show", "did:p2pl:"),
    Command("City", "consent show --pid {bob}", "revoked"),
    Command("City", "consent show --pid {carol}", "TREAT"),
    Command("City", "consent show --pid {paper}", "TREAT"),
    Command("City", "audit log --pid {bob}", "DENIED"),
    Command("City", "audit log --pid {carol}", "DENIED"),
    Command("City", "audit releases"),
    Command("City", "access reviews", "overdue"),
    Command("City", "erase status --pid {ann}", "all 2 holders certify"),
    Command("ann", "audit log", "ALLOWED"),
    Command("ann", "audit export {file}"),
    Command("ann", "wallet log", "City"),
    Command("ann", "wallet consents", "City"),
    Command("bob", "consent show", "revoked"),
    Command("ann", "watch --from 1:0 --kinds recovery,erasure --count 4", "Erasure"),
    Command("City", "audit log --pid {paper}", "E_OBJECTION", since="0.3.0"),
    Command("City", "patient show {paper}", "objection", since="0.3.0"),
    Command("City", "contract list", "authorisations", since="0.3.0"),
    Command("City", "contract events authorisations --from 1:0 --count 2", "Asked", since="0.3.0"),
    Command("City", "contract show authorisations", "def ask", since="0.3.0"),
    Command("City", "chain paper-consents status", since="0.3.0"),
    Command("City", "chain tree-depth status", "depth", since="0.3.0"),
    Command("City", "member addresses", "8443", since="0.3.0"),
    Command("ann", "consent templates", "window", since="0.3.0"),
)
