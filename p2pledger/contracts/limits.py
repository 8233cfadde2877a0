"""The limits and prices of the language. They decide which programs are valid, so a released one never changes."""

LANGUAGE = 2
"""The newest version of the language. Protocol version 3 has version 1, and protocol version 4 has both."""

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
"""The longest tuple. A loop is priced at this many rounds, unless version 2 knows that its tuple is shorter."""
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

# Language version 2

INDEXES_MAX = 8
"""The most indexes of a table. With that many, storing one row takes a quarter of an action's steps."""
ENTRY_BYTES_MAX = 188
"""The most bytes of an index's fields and its table's key. With two names, they must fit in a state key."""
FOREIGN_TABLES_MAX = 16
"""The most tables of other contracts in a program. A proposal loads the program of each."""
PUBLIC_ROW_BYTES_MAX = 4_096
"""The largest row of a public table. An upgrade may add fields, and must not raise what other contracts' reads cost."""
FOREIGN_STEPS = 200
"""What reading another contract's row costs besides: checking that it is not retired, and skipping unknown fields."""
NODE_STEPS = 50
"""Reading one node of an ordered table's tree."""
PART_STEPS = 8
"""Encoding or decoding one part of a sorted key, or one value for a hash."""
FIT_STEPS = 8
"""Fitting one stored row or tuple to its present type."""
CODE_STEPS = 24
"""Validating one code in a call's arguments."""
HASH_STEPS = 40
"""Hashing, besides the steps for each value."""
