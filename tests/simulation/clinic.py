"""The shipped clinic under protocol version 1, which the recorded seeds of these tests were chosen for."""

from p2pledger.sim import clinic
from p2pledger.sim.clinic import COMPARTMENTS, HOUR_MS, PATIENTS, Person, hospital_of

__all__ = ["COMPARTMENTS", "HOUR_MS", "PATIENTS", "Clinic", "Person", "hospital_of"]


class Clinic(clinic.Clinic):
    def __init__(self) -> None:
        super().__init__(rules=1)
