"""The rule of protocol version 4 a second time, from docs/consents.md, with nothing of the package (I-6).

It uses the plain dicts and written-out sets of `consent.py`. Each entry of a patient also has a `kind`:

    permission:  a consent, and sets_aside (ids)
    restriction: id, revoked, first, last, readers ((kind, name) pairs), purposes, parts (scopes), against
    grant:       a consent that may both permit and deny, and is_old (from before version 4)
    paper:       the same, recorded by the hospital

The setting also says `paper_opens`: whether the reader is one to whom paper consents open records.
"""

from tests.support.reference.consent import (
    CHART,
    asked_of,
    by_default,
    held_by,
    in_force,
    includes,
    is_meant,
    objections,
    purposes_of,
    shown_actor,
)

DEFAULT = "default policy"


def is_allowed(request, reader, entries, setting):
    """Whether something that the request relies on covers it, with no restriction in its way."""
    actor, now = shown_actor(request, reader), setting["now"]
    against_all = {one["id"] for one in entries if denies(one, request, reader, now)}
    for one in filter(can_permit, entries):
        is_relied_on = request["basis"] in (None, one["id"]) and (one["kind"] != "paper" or setting["paper_opens"])
        if is_relied_on and not objections(one, request, actor, now) and against_all <= set(one.get("sets_aside", ())):
            return True
    if request["basis"] is not None or against_all or by_default(request, reader, setting) != "ALLOWED":
        return False
    return not any(turns_default_off(one, entries, request, reader, now) for one in entries)


def can_permit(entry):
    return entry["kind"] != "restriction" and (entry["base"] == "permit" or bool(entry["exceptions"]))


def is_about(entry, request):
    return includes(purposes_of(entry["purposes"]), request["purpose"])


def could_be_in(request, labels, *scopes):
    """Whether a requested record could lie in all of the scopes, and have one of the labels if any are given."""
    if labels is not None and not set(labels) & set(request["labels"]):
        return False
    return bool(asked_of(request).intersection(*map(held_by, scopes)))


def restricts(restriction, request, reader, now):
    is_named = not restriction["readers"] or bool(reader["truths"] & set(restriction["readers"]))
    in_part = not restriction["parts"] or any(could_be_in(request, one["labels"], one) for one in restriction["parts"])
    return in_force(restriction, now) and is_named and is_about(restriction, request) and in_part


def denies(entry, request, reader, now):
    """Whether an entry denies a request against every basis."""
    if entry["kind"] == "restriction":
        return entry["against"] == "everything" and restricts(entry, request, reader, now)
    if entry["kind"] == "permission" or not (in_force(entry, now) and is_about(entry, request)):
        return False
    actor, is_paper = shown_actor(request, reader), entry["kind"] == "paper"
    is_named = is_meant(entry["actors"], actor)
    if entry["base"] == "permit":
        return (is_named or is_paper) and any(
            is_meant(one["actors"], actor)
            and is_about(one, request)
            and could_be_in(request, one["labels"], one, entry)
            for one in entry["exceptions"]
        )
    if is_paper:
        return is_named and could_be_in(request, None, entry) and bool(objections(entry, request, actor, now))
    return is_named and not entry["exceptions"] and could_be_in(request, entry["labels"] or None, entry)


def turns_default_off(entry, entries, request, reader, now):
    if entry["kind"] == "restriction":
        return entry["against"] == "default" and restricts(entry, request, reader, now)
    if entry["kind"] == "permission":
        return False
    actor = shown_actor(request, reader)
    speaking = [one for one in entries if entry["kind"] == "paper" or one["kind"] != "paper"]
    for_all = [one for one in speaking if can_permit(one) and not one["actors"]]
    if any(not objections(one, request, actor, now) for one in for_all):
        return False
    if entry["is_old"] and not entry["actors"] and (entry["kind"] == "grant" or can_permit(entry)):
        return True
    if not (can_permit(entry) and in_force(entry, now) and is_about(entry, request)):
        return False
    is_limited = not entry["actors"] and len(held_by(entry)) < len(CHART)
    return is_limited or (entry["base"] == "deny" and is_meant(entry["actors"], actor))
