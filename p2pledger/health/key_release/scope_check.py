"""Check, before a share is released, that a record matches the description in its access request.

The chain decides a request from the attributes that it declares: classes, labels, months, records, authors and
encounters. A record's real attributes are in its leaf, to which the custodian has committed. So if a reader is allowed
to see allergies and then asks for the key of something else, each validator refuses here.
"""

from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.records.commitments import RecordLeaf, RecordRef, record_handle
from p2pledger.primitives.errors import Code


def check_declared(request: AccessRequest, ref: RecordRef, leaf: RecordLeaf) -> Code:
    """Return OK if the record matches the request, or else the first reason why it does not.

    The code is E_SCOPE if the request is limited to compartments, months, records, classes, authors or encounters that
    do not include this record's, and E_LABEL if the record has a sensitive label that the request did not declare.
    """
    if not set(leaf.compartments) <= set(request.compartments):
        return Code.E_SCOPE
    if request.months is not None and not request.months[0] <= leaf.month <= request.months[1]:
        return Code.E_SCOPE
    if request.records and record_handle(ref.batch_id, ref.index) not in request.records:
        return Code.E_SCOPE
    if request.classes and leaf.resource_class not in request.classes:
        return Code.E_SCOPE
    # The request must name every author, or it could get past a deny exception for one of them.
    if request.authors and not (leaf.authors and set(leaf.authors) <= set(request.authors)):
        return Code.E_SCOPE
    if request.encounters and leaf.encounter not in request.encounters:
        return Code.E_SCOPE
    if not set(leaf.labels) <= set(request.labels):
        return Code.E_LABEL
    return Code.OK
