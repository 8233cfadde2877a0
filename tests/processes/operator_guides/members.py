"""The members' operators, who paste the guides' blocks with their own names in place of City Hospital's."""

import re
import shutil
from dataclasses import dataclass
from pathlib import Path

from tests.processes.operator_guides.hosts import Host

NAMES = {"city": "City Hospital", "lakeside": "Lakeside Hospital", "hill": "Hill Clinic", "agency": "Health Agency"}
HOME, EXCHANGE = Path("/var/lib/p2pledger"), Path("/srv/founding")
_CHECKS = ("p2pledger doctor", "p2pledger status", "p2pledger gateway check")
_WRONG = re.compile("^wrong ", re.MULTILINE)


@dataclass
class Operator:
    """A member's operator at one machine."""

    member: str
    host: Host

    def read(self, block, language):
        """Return a block as it applies to this member. Only City Hospital keeps records, and so has services."""
        text = block.read(language)
        if self.member == "city":
            return text
        swaps = {"city": self.member, NAMES["city"]: NAMES[self.member]}
        swaps |= {new: old for old, new in swaps.items()}
        text = re.sub(rf"\b(?:{'|'.join(swaps)})\b", lambda found: swaps[found[0]], text)
        return text[text.index("[backup]") :] if "[backup]" in text else text

    def commands(self, block):
        return self.read(block, "sh").splitlines()

    def paste(self, block):
        """Run each command, and return all output. Checks are repeated until they pass, and the rest must succeed."""
        return "".join(map(self._enter, self.commands(block)))

    def _enter(self, command):
        if command.startswith(_CHECKS):
            return self.host.succeed(command, is_worth_repeating=lambda done: done.status or _WRONG.search(done.output))
        return self.host.succeed(command)

    def append(self, file, block):
        """Add a block to a file in the home."""
        with self.host.path(HOME / file).open("a") as opened:
            opened.write(self.read(block, Path(file).suffix[1:]) + "\n")

    def send(self, pattern, *receivers):
        (file,) = self.host.path(EXCHANGE).glob(pattern)
        for receiver in receivers:
            shutil.copyfile(file, receiver.host.path(EXCHANGE / file.name))
