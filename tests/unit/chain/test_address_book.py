"""An organisation's node is the one in its most recent validator seat or publication, whatever is learnt first."""

from collections.abc import Sequence
from itertools import permutations

from msgspec.structs import replace

from p2pledger.chain.address_book import AddressBook, Contact
from p2pledger.chain.addresses import Addresses, Endpoint
from p2pledger.chain.epoch_config import EpochConfig, EpochConfigs
from p2pledger.chain.validators import Validator, ValidatorSet
from p2pledger.primitives.ids import Epoch, Height, NodeId, ValidatorId
from tests.support.ledger.ledger import founding_of, hash32, id16, key

FOUNDING = founding_of(["Berg", "Tal", "See", "Wald"], rules=3)
FOUNDERS = AddressBook.of_founders(FOUNDING)
BERG, NEW, OBSERVER = id16("Berg"), NodeId(hash32("new machine")), NodeId(hash32("observer"))
OTHERS = [seat for seat in FOUNDING.validators.members if seat.organisation != BERG]
MOVED = Validator(ValidatorId(key("new validator").public), NEW, BERG)
VAULT = Addresses(vault=Endpoint.parse("vault.berg.example:7423"))


def add_epoch(charters: EpochConfigs, seats: Sequence[Validator]) -> EpochConfigs:
    """Add an epoch with these validators. Epoch n begins after block 10 n."""
    founding, epoch = charters.founding, Epoch(charters.newest.epoch + 1)
    boundary = replace(founding.header, height=Height(10 * epoch))
    charters.add(EpochConfig(epoch, boundary, 3, ValidatorSet.of(tuple(seats)), founding.parameters))
    return charters


def replaced_and_left() -> EpochConfigs:
    return add_epoch(add_epoch(EpochConfigs(FOUNDING), [*OTHERS, MOVED]), OTHERS)


def published(node: NodeId, height: int) -> Contact:
    return Contact(BERG, BERG.hex(), node, Height(height), VAULT, Height(height))


def test_a_member_that_replaced_its_machine_and_left_keeps_the_new_key() -> None:
    """The key in the genesis may have been stolen, so it must not act for the member again."""
    charters = replaced_and_left()
    book = FOUNDERS.following(charters)
    assert book.named("berg").node == NEW
    assert book.owners(charters) == {seat.node: seat.organisation for seat in (*OTHERS, MOVED)}


def test_addresses_outlast_a_machine_but_its_key_does_not() -> None:
    early = published(FOUNDERS.named("Berg").node, 5)
    found = FOUNDERS.merged([early]).following(replaced_and_left()).named("Berg")
    assert (found.node, found.addresses) == (NEW, VAULT)


def test_the_order_in_which_facts_arrive_does_not_matter() -> None:
    """A former member can publish another node, and an old reply from a dishonest node cannot undo that."""
    seated = FOUNDERS.following(replaced_and_left()).named("Berg")
    facts = [replace(published(NEW, 15), addresses=Addresses()), seated, published(OBSERVER, 25)]
    for order in permutations(facts):
        assert FOUNDERS.merged(order).named("Berg") == replace(published(OBSERVER, 25), name="Berg")


def test_a_member_with_two_validators_keeps_the_node_that_it_had() -> None:
    later = [Validator(ValidatorId(key(name).public), NodeId(hash32(name)), id16(name)) for name in ("Feld", "Moor")]
    charters = add_epoch(EpochConfigs(FOUNDING), [*FOUNDING.validators.members, *later, MOVED])
    assert FOUNDERS.following(charters).named("Berg").node == FOUNDERS.named("Berg").node
    assert FOUNDERS.merged([published(NEW, 15)]).following(charters).named("Berg").node == NEW
    assert FOUNDERS.following(charters).owners(charters)[NEW] == BERG


def test_a_certificate_stays_for_as_long_as_its_node() -> None:
    book = FOUNDERS.merged([replace(published(NEW, 11), certificate=b"certificate")])
    assert book.merged([published(NEW, 15)]).named("Berg").certificate == b"certificate"
    assert book.merged([published(OBSERVER, 25)]).named("Berg").certificate == b""
