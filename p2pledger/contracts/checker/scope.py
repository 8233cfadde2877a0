"""Resolve types, and track the variables of the function that is being checked."""

from dataclasses import dataclass, field

from p2pledger.contracts.limits import DEPTH_MAX, VARIABLES_MAX
from p2pledger.contracts.program import Program
from p2pledger.contracts.tree import Tree
from p2pledger.contracts.values import EMPTY, NONE, SCALARS, Type, tuple_of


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
    loops: list[tuple[int, int]] = field(default_factory=list)
    """Each loop's steps per round and position, so that an error can point at the most expensive one."""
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


def resolve_scalar(tree: Tree) -> Type:
    """Return the scalar type that an annotation names."""
    if tree.kind != "type" or tree.children or tree.value not in SCALARS:
        raise tree.error(f"expected one of the types {', '.join(SCALARS)} here")
    return SCALARS[str(tree.value)]


def resolve_type(tree: Tree, program: Program) -> Type:
    """Return the type that an annotation names."""
    if tree.kind == "many":
        return tuple_of(resolve_scalar(*tree.expect("many", 1)))
    found = SCALARS.get(str(tree.value)) or program.rows.get(str(tree.value))
    if tree.kind != "type" or tree.children or found is None:
        raise tree.error(f"expected a type: {', '.join(SCALARS)}, tuple[one of these, ...], or a row defined above")
    return found
