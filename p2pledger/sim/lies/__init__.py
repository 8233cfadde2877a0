"""Generate a Byzantine validator's lies from the types of the messages, so that a new field is attacked at once.

`fields` alters any field of any record, `signing` signs the result again, and `forgeries` builds the lies that would
pay if they were believed. The adversary `Fabricator` and its counterpart on the layer `core` decide when to tell them.
"""
