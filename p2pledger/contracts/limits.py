"""The limits and prices of language version 1. They decide which programs are valid, so they never change."""

PROGRAM_BYTES_MAX = 48 * 1024
"""The largest encoded program. With the rest of its proposal, it must fit in a transaction and in a state value."""
NODES_MAX = 4_096
"""The most nodes in a syntax tree, which is some 700 lines of source."""
DEPTH_MAX = 32
"""The deepest nesting, including that of called helpers. It keeps a node far below Python's recursion limit."""
VARIABLES_MAX = 64
"""The most variables in a function. The checker copies the set of assigned variables at every branch."""
ARGUMENTS_BYTES_MAX = 4_096

INT_MIN, INT_MAX = -(2**63), 2**63 - 1
ITEMS_MAX = 32
"""The longest tuple. Every loop is priced at this many rounds."""
FIELDS_MAX = 16
"""The most fields in a row, and the most parameters of a function."""
KEY_PARTS_MAX = 4
"""The most parts in a table's key. With the names of the contract and the table, four hashes fit in a state key."""
WORD_MAX = 32
REASON_MAX = 200
DOCSTRING_MAX = 2_000

STEPS_MAX = {"action": 10_000, "admits": 2_000, "holds": 1_000, "helper": 10_000}
"""The most steps that each kind of function may take. Policy hooks get fewer, because they run on every access."""
CALL_STEPS = 8
READ_STEPS = 40
WRITE_STEPS = 100
EMIT_STEPS = 120
"""An event costs a step per byte, of which this covers the envelope. A block's receipts must fit in a network frame."""
READ_BYTES_PER_STEP = 16
"""Reading or comparing a value costs one more step for this many bytes of its type's largest value."""
WRITE_BYTES_PER_STEP = 4
