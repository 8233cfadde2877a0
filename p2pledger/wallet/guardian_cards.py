"""Store backup copies of guardian cards in a custodian's home, for patients who have lost all other copies.

A guardian card neither names nor decrypts a record by itself. It does contain the patient's pids, and a capsule with
the secrets of their old box keys. Whoever erases a patient's records is therefore told that a copy exists. Delete it
once no recovery is expected.
"""

import os
from pathlib import Path

from p2pledger.home.files import create_private, make_private_folder, sync_folder
from p2pledger.home.paths import is_file
from p2pledger.primitives.errors import InvalidInput
from p2pledger.wallet.guardians import GuardianCard


def patients_at(card: GuardianCard, organisation: bytes) -> list[bytes]:
    """Return the pids under which a custodian keeps the copy of a card. Raises InvalidInput if it must not keep it."""
    if any(place.guardian is not None for place in card.places):
        raise InvalidInput("this card is a guardian's own; give the custodian the file copy.card instead")
    own: list[bytes] = [place.pid for place in card.places if place.organisation == organisation]
    if not own:
        raise InvalidInput("this card does not cover any patient of this custodian")
    return own


class GuardianCards:
    """A directory of copies, as earlier releases keep it. `custodian/wallet_recovery/guardian_copies.py` imports a
    home's.
    """

    def __init__(self, root: Path, organisation: bytes) -> None:
        self._root, self._organisation = root, organisation

    def keep(self, card: GuardianCard) -> list[Path]:
        """Durably store a copy of a guardian card under each of its patient ids at this custodian, and return the
        paths.

        Older copies are replaced. Raises InvalidInput if the card is a guardian's own, or covers no patient of this
        custodian.
        """
        own = patients_at(card, self._organisation)
        make_private_folder(self._root)
        for pid in own:
            fresh = self._root / f"{pid.hex()}.new"
            fresh.unlink(missing_ok=True)
            create_private(fresh, card.dump().encode())
            os.replace(fresh, self._path(pid))
        sync_folder(self._root)
        return [self._path(pid) for pid in own]

    def of(self, pid: bytes) -> Path | None:
        """Return the path of the backup copy of a patient's guardian card, or None if there is none."""
        path = self._path(pid)
        return path if is_file(path) else None

    def _path(self, pid: bytes) -> Path:
        return self._root / f"{pid.hex()}.card"
