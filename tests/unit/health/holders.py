"""Four members whose nodes hold threshold keys. The ceremonies run once, and each test gets a copy of their result."""

from copy import copy
from functools import cache

from p2pledger.health.registry import decode_event
from p2pledger.health.threshold.dkg import CeremonyId
from p2pledger.health.threshold_key import contracts
from p2pledger.health.threshold_key.contracts import CeremonyMoved, LtsInit
from p2pledger.health.threshold_key.key_keeper import CeremonyRequest, Send
from p2pledger.health.threshold_key.share_reports import ShareReport
from p2pledger.primitives.errors import Code
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import NOTHING
from tests.support.health.ceremonies import Keeper
from tests.support.health.seats import Seat, active, until_active
from tests.support.ledger.ledger import hash32
from tests.support.ledger.members import validator
from tests.unit.health.threshold_key.test_holder_rules import Consortium

FIRST, REFRESH, SECOND = CeremonyId(1, 0, 0), CeremonyId(1, 1, 0), CeremonyId(2, 0, 0)
FOUR = ("Berg", "Tal", "See", "Wald")


class Holders(Consortium):
    """A consortium whose nodes can also be driven one message at a time."""

    def copied(self):
        twin = copy(self)
        twin.state, twin.nonces = Overlay(NOTHING), dict(self.nonces)
        twin.state.apply(dict(self.state.scan(b"")))
        twin.nodes = {
            name: Seat(twin, seat.node, seat.validator, dict(seat.secrets), lives=seat.lives)
            for name, seat in self.nodes.items()
        }
        return twin

    def join(self, identifier, *names):
        """Join with keys that nobody can decrypt with."""
        for name in names:
            assert self.submit(self.nodes[name].node, LtsInit(identifier, hash32(f"box of {name}"))) == Code.OK

    def keeper(self, name):
        """Return a node that sends only what it is told to."""
        seat = self.nodes[name]
        shares = {one.sharing: secret for one, secret in seat.secrets.items() if one.kind == "share"}
        return Keeper(self, seat.node, seat.validator, shares)

    def speak(self, identifier, *names):
        assert [self.keeper(name).speak(identifier) for name in names] == [Code.OK] * len(names)

    def phases_after(self, name, *operations):
        """Send a node's operations, and return the phases that their events announce."""
        (done,) = self.run(self.signed(self.nodes[name].node, *operations)).receipts
        assert done.receipt.code == Code.OK
        return [event.phase for event in map(decode_event, done.events) if isinstance(event, CeremonyMoved)]

    def prove(self, *names):
        for name in names:
            assert self.submit(self.nodes[name].node, ShareReport(1, 0, self.proof(name))) == Code.OK

    def report_no_share(self, *names):
        for name in names:
            assert self.submit(self.nodes[name].node, ShareReport(1, 0, None)) == Code.OK

    def ceremony(self, identifier=REFRESH):
        return contracts.ceremony_of(identifier, self.state)

    def index(self, name):
        return active(self).index_of(validator(name))


@cache
def _founded(rules, keys):
    if keys == 1:
        return Holders(rules=rules)
    members = holders(rules, keys - 1)
    members.nodes["Berg"].wish(CeremonyRequest(keys, 0))
    until_active(members, members.running(), keys)
    return members


def holders(rules=4, keys=1):
    return _founded(rules, keys).copied()


@cache
def _rekeyed():
    members = holders()
    members.renew_key("See")
    members.prove(*FOUR)
    members.adopt_key("See", "Berg", "Wald")
    return members


def rekeyed():
    """All four have proven their shares, and See's node has a new consensus key. No resharing has started."""
    return _rekeyed().copied()


def sent(effects, kind):
    """Return the operations of one type that these effects send."""
    sends = (effect for effect in effects if isinstance(effect, Send))
    return [operation for send in sends for operation in send.operations if isinstance(operation, kind)]
