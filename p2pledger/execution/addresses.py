"""The contract with which an organisation publishes its node's key and the addresses of its services."""

from dataclasses import dataclass

from p2pledger.chain.addresses import Addresses
from p2pledger.execution import epoch_configs, keys, validator_set
from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.execution.governance import Electorate
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import AccountKey, Bytes16, Height, NodeId
from p2pledger.state.memory import remembered
from p2pledger.state.view import StateView


class AddressesPublish(Record, frozen=True, tag=120):
    """Publish the sender's node key and addresses, replacing all that it published before.

    Sent by an active organisation and cosigned by the node key. An organisation that has validators must name the node
    of one of them. Any other organisation names the node that its vault service runs beside.

    Refused with E_ROLE (not sent by an active organisation), E_COSIGNERS (the node key has not signed), E_FORMAT (an
    address is invalid) or E_NOT_OWNER (the node runs another organisation's validator, or none of the sender's).
    """

    node: NodeId
    addresses: Addresses


class AddressesPublished(Record, frozen=True, tag=120):
    """An organisation published its addresses."""

    organisation: Bytes16


class Publication(Record, frozen=True):
    """What an organisation has published most recently, and in which block."""

    node: NodeId
    addresses: Addresses
    height: Height


def decode_publication(data: bytes | None) -> Publication | None:
    """Decode the state value under `keys.addresses`, which may be absent. Raises InvalidInput."""
    return None if data is None else decode(Publication, data, limits.STATE_VALUE_BYTES_MAX)


@remembered
def publications(prefix: bytes, state: StateView) -> dict[Bytes16, Publication]:
    """Return the publications under `prefix`, which is `keys.ADDRESSES` for all of them, by organisation."""
    rows = state.scan(prefix)
    return {key[len(keys.ADDRESSES) :]: decode(Publication, data, limits.STATE_VALUE_BYTES_MAX) for key, data in rows}


@dataclass(frozen=True, slots=True)
class Publishing:
    """The contract for `AddressesPublish`, using an application's `Electorate`."""

    electorate: Electorate

    @property
    def contracts(self) -> Contracts:
        return {AddressesPublish: self.publish}

    def publish(self, operation: AddressesPublish, call: Call, state: StateView) -> Outcome:
        """Execute `AddressesPublish`; see that class for the refusal codes."""
        sender = self.electorate.organisation_of(call.author, state)
        if sender is None:
            raise Refused(Code.E_ROLE)
        if AccountKey(operation.node) not in call.cosigners:
            raise Refused(Code.E_COSIGNERS)
        if not operation.addresses.is_valid:
            raise Refused(Code.E_FORMAT)
        if not _may_name(sender, operation.node, call, state):
            raise Refused(Code.E_NOT_OWNER)
        published = Publication(operation.node, operation.addresses, call.height)
        return Outcome({keys.addresses(sender): encode(published)}, [encode(AddressesPublished(sender))])


def _may_name(sender: Bytes16, node: NodeId, call: Call, state: StateView) -> bool:
    """Tell whether an organisation may publish this node as its own."""
    seats = epoch_configs.present(call.height, state).validators
    own = {seat.node for seat in seats if seat.organisation == sender}
    if own:
        return node in own
    owners = {seat.organisation for seat in seats if seat.node == node}
    owners |= {owner for owner, one in publications(keys.ADDRESSES, state).items() if one.node == node}
    admitted = validator_set.passes(state).get(node)
    return owners <= {sender} and (admitted is None or admitted.organisation == sender)
