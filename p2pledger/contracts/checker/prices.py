"""Work out the steps of reading and writing tables, and of decoding arguments, in the worst case."""

from p2pledger.contracts import limits, trie
from p2pledger.contracts.sorting import sorted_size
from p2pledger.contracts.tables import Order, TableSchema
from p2pledger.contracts.values import CODE, Type


def write_steps(size: int) -> int:
    """Return the steps for writing a key and a value that take this many bytes together."""
    return limits.WRITE_STEPS + size // limits.WRITE_BYTES_PER_STEP


def row_decoding_steps(kind: Type, language: int) -> int:
    """Return the steps for decoding a stored value. Version 2 also fits each row in it to the present fields."""
    return kind.size // limits.READ_BYTES_PER_STEP + (_fitting_steps(kind) if language > 1 else 0)


def _fitting_steps(kind: Type) -> int:
    """Count the rows and tuples in a value. This runs for every read in a program, so it skips a tuple's flat rows."""
    if kind.is_tuple:
        return limits.FIT_STEPS * (1 + limits.ITEMS_MAX if kind.parts[0].fields else 1)
    return limits.FIT_STEPS + sum([_fitting_steps(part) for part in kind.parts if part.parts]) if kind.parts else 0


def argument_steps(inputs: Type) -> int:
    """Return the steps for decoding and validating a call's arguments."""
    values = sum(1 + len(part.fields) for part in inputs.parts)
    return 4 * values + inputs.size // limits.READ_BYTES_PER_STEP + _validation_steps(inputs)


def _validation_steps(kind: Type) -> int:
    """Return the steps for the codes and the lists of rows in a value. A value of version 1 has neither."""
    if kind.is_tuple:
        item = kind.parts[0]
        row_steps = limits.FIT_STEPS + 4 * len(item.fields) if item.fields else 0
        return limits.ITEMS_MAX * (row_steps + _validation_steps(item))
    return limits.CODE_STEPS if kind == CODE else sum(map(_validation_steps, kind.parts))


def store_steps(table: TableSchema) -> int:
    """Return the steps for storing a row. Each index may lose one entry and gain another."""
    return write_steps(table.key.size + table.value.size) + _upkeep_steps(table, entries=2)


def delete_steps(table: TableSchema) -> int:
    """Return the steps for deleting a row."""
    return write_steps(table.key.size) + _upkeep_steps(table, entries=1)


def _upkeep_steps(table: TableSchema, entries: int) -> int:
    if not table.indexes and table.order is None:
        return 0
    steps = limits.READ_STEPS + (row_decoding_steps(table.value, 2) if table.indexes else 0)
    key_parts = len(table.key_types)
    for index in table.indexes:
        steps += entries * (write_steps(index.entry_bytes) + limits.PART_STEPS * (len(index.types) + key_parts))
    if table.order is not None:
        node_bytes = sorted_size(table.key_types) + trie.CHILDREN_MAX
        steps += _tree_steps(table.order, 2) + trie.WRITES_MAX * write_steps(node_bytes)
        steps += limits.PART_STEPS * len(table.key_types)
    return steps


def first_steps(order: Order, count: int) -> int:
    """Return the steps for finding the first keys of an ordered table."""
    return _tree_steps(order, 2 * count) + limits.PART_STEPS * (len(order.group) + count * (1 + len(order.rest)))


def _tree_steps(order: Order, more_nodes: int) -> int:
    """Return the steps for reading the deepest possible path through a tree, and some more nodes."""
    return limits.NODE_STEPS * (sorted_size(order.rest) + more_nodes)
