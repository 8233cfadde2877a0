"""The errors that the staff consoles show in a way of their own."""

from p2pledger.primitives.errors import Code, Rejected, Unavailable


class Outage(Unavailable):
    """A temporary failure whose message is written for practitioners. Others may have internal addresses."""


class PassOnly(Outage):
    """The person signed in while the database was unreachable, and asks for more than an emergency note."""

    def __init__(self) -> None:
        super().__init__(
            "the database was unavailable when you signed in, so you can only open emergency notes; sign out and in "
            "again when it is back"
        )


class FactorNeeded(Rejected):
    """The person's second factor is too old for breaking the glass. The console offers to sign in again."""

    def __init__(self) -> None:
        super().__init__(Code.E_COSIGNERS, "sign in again with your second factor first")
