"""Resolve types, and track the variables of the function that is being checked."""

from dataclasses import dataclass, field

from p2pledger.contracts.limits import DEPTH_MAX, VARIABLES_MAX
from p2pledger.contracts.program import Program
from p2pledger.contracts.tree import Tree
from p2pledger.contracts.values import CODE, EMPTY, NONE, SCALARS, Type, tuple_of


@dataclass(slots=True)
class Scope:
    """What the checker has learned about one function, or about the expression of one constant."""

    program: Program
    role: str
    returns: Type = NONE
    variables: dict[str, tuple[int, Type]] = field(default_factory=dict)
    """Each variable's index in the frame, and its type."""
    assigned: set[str] = field(default_factory=set)
    """The variables that have a value on every path to the current statement."""
    loops: list[tuple[int, int, int]] = field(default_factory=list)
    """Each loop's rounds, steps per round and position, so that an error can point at the most expensive one."""
    depth: int = 0
    writes: bool = False
    emits: bool = False

    def assign(self, tree: Tree, kind: Type) -> int:
        """Record an assignment to the variable that `tree` names, and return the variable's index in the frame."""
        name = tree.name()
        if name in self.program.names:
            raise tree.error(f"{name} is already defined at the top level; choose another name")
        slot, declared = self.variables.setdefault(name, (len(self.variables) + 1, kind))
        if slot > VARIABLES_MAX:
            raise tree.error(f"a function has at most {VARIABLES_MAX} variables")
        if declared == EMPTY:
            raise tree.error(f"an empty tuple needs a type, as in `{name}: tuple[int, ...] = ()`")
        if not declared.accepts(kind):
            raise tree.error(f"{name} has the type {declared}, but this is {kind}")
        self.assigned.add(name)
        return slot

    def emit(self, tree: Tree) -> None:
        """Record that the function emits an event. Hooks cannot: older clients must understand an access's receipt."""
        if self.role in ("admits", "holds"):
            raise tree.error(f"@{self.role} cannot emit events; the access log records what a policy decides")
        self.emits = True

    def reach(self, tree: Tree, helper_depth: int = 0) -> None:
        """Record how deeply a node is nested, including the helper that it calls."""
        self.depth = max(self.depth, tree.depth + helper_depth)
        if self.depth > DEPTH_MAX:
            raise tree.error(f"with the helpers that it calls, this is nested more than {DEPTH_MAX} levels deep")


def _scalars(program: Program) -> dict[str, Type]:
    return {**SCALARS, CODE.name: CODE} if program.has_built_in(CODE.name) else SCALARS


def resolve_scalar(tree: Tree, program: Program) -> Type:
    """Return the scalar type that an annotation names."""
    scalars = _scalars(program)
    if tree.kind != "type" or tree.children or tree.value not in scalars:
        raise tree.error(f"expected one of the types {', '.join(scalars)} here")
    return scalars[str(tree.value)]


def resolve_type(tree: Tree, program: Program) -> Type:
    """Return the type that an annotation names."""
    if tree.kind == "many":
        (item,) = tree.expect("many", 1)
        return tuple_of(require_item(item, resolve_type(item, program), program))
    scalars = _scalars(program)
    found = scalars.get(str(tree.value)) or program.rows.get(str(tree.value))
    if tree.kind != "type" or tree.children or found is None:
        raise tree.error(f"expected a type: {', '.join(scalars)}, a row defined above, or tuple[one of these, ...]")
    return found


def require_item(tree: Tree, kind: Type, program: Program) -> Type:
    """Return a type if a tuple may have items of it."""
    if not kind.is_scalar and not (kind.is_flat and program.language > 1):
        raise tree.error(f"a tuple cannot contain {kind}; its items are single values, or rows that have no tuples")
    return kind
