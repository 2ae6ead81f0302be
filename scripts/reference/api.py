"""The pages of the public Python modules, from their signatures and docstrings.

Signatures are read from the source instead of from `inspect.signature`, whose text differs between versions of Python
and names the private modules in which types are defined.
"""

from __future__ import annotations

import ast
import copy
import inspect
import re
from collections.abc import Iterable, Iterator, Sequence
from functools import cache
from importlib import import_module
from importlib.util import resolve_name
from itertools import pairwise, takewhile
from typing import NamedTuple

from reference.markdown import (
    MAX_PROSE_COLUMNS,
    escape,
    format_anchor,
    format_code,
    format_link,
    format_page,
    format_table,
    format_text,
    wrap,
)

MAX_CODE_COLUMNS = 80
NOTABLE_BASES = {"Enum", "Exception", "NamedTuple", "Protocol", "RuntimeError", "StrEnum", "ValueError"}
"""The base classes from outside splitbrain that matter to a user."""
GENERATOR_METHODS = {"next", "update"}
INTERNAL_MEMBERS = {
    "History": {"columns", "of_numbered_events", "of_recording", "place_of"},
    "Recorder": {"begin", "end", "only_looks", "outcome_of"},
    "Result": {"with_violation"},
}
"""Members that have no underscore because other modules of splitbrain call them, but that users have no need for."""
INTERNAL_GROUP = "For the harness"
"""The title of the group that holds such members, in a class that has groups."""


class ApiPage(NamedTuple):
    """The page of a public module. `names` are its public names if it has no `__all__`."""

    file: str
    module: str
    introduction: str
    names: tuple[str, ...] = ()

    def public_names(self) -> list[str]:
        """Return the names in alphabetical order, without submodules, which have their own pages."""
        module = import_module(self.module)
        names = [name for name in self.names or module.__all__ if not inspect.ismodule(getattr(module, name))]
        return sorted(names, key=lambda name: (name.lower(), name))


API_PAGES = (
    ApiPage(
        "splitbrain.md",
        "splitbrain",
        "The names that `splitbrain` exports. [Python API](../api.md) groups them by task. The modules "
        "[`generators`](generators.md), [`models`](models.md) and [`strategies`](strategies.md) have their own pages.",
    ),
    ApiPage(
        "models.md",
        "splitbrain.models",
        "The built-in models, and the types for writing your own. [Models](../models.md) explains how to choose one.",
    ),
    ApiPage(
        "generators.md",
        "splitbrain.generators",
        "Generators decide which operations a [custom workload](../workloads.md#custom-workloads) performs, on which "
        "thread and when. As in Jepsen, a generator is an immutable value that never blocks or reads a clock. Every "
        "generator has the methods `next` and `update`. This page describes them once, under "
        "[`Generator`](#class-generator).",
    ),
    ApiPage(
        "strategies.md",
        "splitbrain.strategies",
        "Strategies for hypothesis, which must be installed. "
        "[Test with pytest](../pytest.md#let-hypothesis-choose-the-faults) has an example.",
        ("histories", "linearizable_histories", "schedules"),
    ),
    ApiPage(
        "raft-client.md",
        "splitbrain.raft_impl.client",
        "The client of the [built-in Raft service](../../raft_impl/README.md). It finds the leader, follows "
        "redirects, and performs one operation at a time. An operation that does not succeed raises "
        "`OperationFailedError` or `OperationUnknownError`, with an [error code](../../raft_impl/README.md#errors).",
        ("Client", "OperationError", "OperationFailedError", "OperationUnknownError"),
    ),
)


# -- finding definitions

Function = ast.FunctionDef | ast.AsyncFunctionDef


class Definition(NamedTuple):
    """A class, function or assignment, with its docstring and the module in which its names are looked up."""

    name: str
    node: ast.stmt
    docstring: str
    module: str


@cache
def parse_module(module: str) -> list[ast.stmt]:
    """Return the statements of a module, including those under `if TYPE_CHECKING`."""
    body = ast.parse(inspect.getsource(import_module(module))).body
    return [inner for outer in body for inner in (outer.body if isinstance(outer, ast.If) else [outer])]


def list_definitions(body: Sequence[ast.stmt], module: str) -> Iterator[Definition]:
    """Yield what the body of a module or class defines. A string that follows an assignment is its docstring."""
    for node, following in pairwise([*body, ast.Pass()]):
        if isinstance(node, ast.ClassDef | Function):
            yield Definition(node.name, node, ast.get_docstring(node) or "", module)
        elif isinstance(node, ast.Assign | ast.AnnAssign):
            value = following.value if isinstance(following, ast.Expr) else None
            text = value.value if isinstance(value, ast.Constant) and isinstance(value.value, str) else ""
            for target in node.targets if isinstance(node, ast.Assign) else [node.target]:
                yield Definition(ast.unparse(target), node, inspect.cleandoc(text).strip(), module)


@cache
def list_imports(module: str) -> dict[str, tuple[str, str]]:
    """Return the source module and the original name of everything that the module imports from splitbrain."""
    imports: dict[str, tuple[str, str]] = {}
    for node in parse_module(module):
        if isinstance(node, ast.ImportFrom):
            source = resolve_name("." * node.level + (node.module or ""), import_module(module).__package__)
            if source.partition(".")[0] == "splitbrain":
                imports |= {alias.asname or alias.name: (source, alias.name) for alias in node.names}
    return imports


@cache
def find_definition(module: str, name: str) -> Definition | None:
    """Follow imports to the definition of a name. Return None if it is not defined in splitbrain."""
    module = import_module(module).__name__  # a public module may be an alias
    if name in list_imports(module):
        return find_definition(*list_imports(module)[name])
    return {found.name: found for found in list_definitions(parse_module(module), module)}.get(name)


@cache
def find_public(page: ApiPage) -> dict[str, Definition]:
    definitions = {}
    for name in page.public_names():
        if (definition := find_definition(page.module, name)) is None:
            raise LookupError(f"{page.module}.{name} is public, but the module neither defines nor imports it")
        definitions[name] = definition
    return definitions


def is_public(definition: Definition) -> bool:
    return any(definition in find_public(page).values() for page in API_PAGES)


def list_bases(definition: Definition) -> list[Definition]:
    """Return the base classes that splitbrain defines."""
    assert isinstance(definition.node, ast.ClassDef)
    bases = (find_definition(definition.module, ast.unparse(base)) for base in definition.node.bases)
    return [base for base in bases if base is not None]


def find_members(definition: Definition) -> dict[str, Definition]:
    """Return the members of a class, including those of its private base classes, which have no entry of their own."""
    assert isinstance(definition.node, ast.ClassDef)
    members = {member.name: member for member in list_definitions(definition.node.body, definition.module)}
    if "__init__" in members and isinstance(constructor := members["__init__"].node, Function):
        types = {
            parameter.arg: parameter.annotation for parameter in constructor.args.args + constructor.args.kwonlyargs
        }
        for member in list_definitions(constructor.body, definition.module):
            owner, _, name = member.name.partition(".")
            annotation = member.node.annotation if isinstance(member.node, ast.AnnAssign) else types.get(name)
            if owner == "self":
                declaration = ast.AnnAssign(ast.Name(name), annotation or ast.Name("Any"), None, 1)
                ast.copy_location(declaration, member.node)
                members.setdefault(name, member._replace(name=name, node=declaration))
    for base in list_bases(definition):
        if not is_public(base):
            members |= {name: member for name, member in find_members(base).items() if name not in members}
    return members


class MemberGroup(NamedTuple):
    """The members that follow a comment `# -- Title` in the body of a class. The comment's other lines are the text."""

    title: str
    text: str
    names: list[str]


def find_groups(definition: Definition) -> list[MemberGroup]:
    """Return the groups of a class in the order of the source. If it has any, every member must be in a group."""
    lines = inspect.getsource(import_module(definition.module)).splitlines()
    groups_by_line: dict[int, MemberGroup] = {}
    for index in range(definition.node.lineno, definition.node.end_lineno or 0):
        if heading := re.fullmatch(r"    # -- ([A-Z].*\w)", lines[index]):
            comment = takewhile(lambda line: line.startswith("    # "), lines[index + 1 :])
            text = " ".join(line.removeprefix("    # ") for line in comment)
            groups_by_line[index + 1] = MemberGroup(heading[1], text, [])
    if not groups_by_line:
        return []

    for name, member in find_members(definition).items():
        earlier_lines = [line for line in groups_by_line if line < member.node.lineno]
        if not earlier_lines:
            raise LookupError(f"{definition.name}.{name} comes before the first group; move it into a group")
        groups_by_line[max(earlier_lines)].names.append(name)
    return list(groups_by_line.values())


def list_internal_members(definition: Definition) -> set[str]:
    """Return the members that the reference leaves out. An override of such a member is left out too."""
    names = set(INTERNAL_MEMBERS.get(definition.name, ()))
    for group in find_groups(definition):
        if group.title == INTERNAL_GROUP:
            names.update(group.names)
    for base in list_bases(definition):
        names |= list_internal_members(base)
    return names


# -- signatures


class PrivateNameExpander(ast.NodeTransformer):
    """Replaces private constants and type aliases, which a reader cannot look up, with their values.

    Also reduces `Annotated[T, ...]` to `T`.
    """

    def __init__(self, module: str) -> None:
        self.module = module

    def visit_Subscript(self, node: ast.Subscript) -> object:
        if ast.unparse(node.value) == "Annotated" and isinstance(node.slice, ast.Tuple):
            return self.visit(node.slice.elts[0])
        return self.generic_visit(node)

    def visit_Name(self, node: ast.Name) -> object:
        found = find_definition(self.module, node.id)
        if found is None or is_public(found) or isinstance(found.node, ast.ClassDef):
            return node
        value = found.node.value if isinstance(found.node, ast.Assign | ast.AnnAssign) else None
        if isinstance(value, ast.Call) and ast.unparse(value.func) == "TypeVar":
            return node
        return ast.Constant(...) if value is None else PrivateNameExpander(found.module).visit(copy.deepcopy(value))


def format_expression(node: ast.expr, module: str, *, is_type: bool = False) -> str:
    if is_type:  # remove the quotes of forward references
        parts = re.split(r"(Literal\[.*?\])", ast.unparse(node))
        unquoted = "".join(part if "Literal[" in part else part.replace("'", "") for part in parts)
        node = ast.parse(unquoted, mode="eval").body
    text = ast.unparse(PrivateNameExpander(module).visit(copy.deepcopy(node)))
    return text if '"' in text else text.replace("'", '"')


def format_variable(name: str, annotation: ast.expr | None, value: ast.expr | None, module: str) -> str:
    """Return `name: annotation = value`, without the parts that are absent."""
    if isinstance(value, ast.Call) and ast.unparse(value.func).endswith("field"):
        keywords = {keyword.arg: keyword.value for keyword in value.keywords}
        factory = keywords.get("default_factory")
        value = ast.Call(factory, [], []) if factory else keywords.get("default")
    typed = f"{name}: {format_expression(annotation, module, is_type=True)}" if annotation else name
    return f"{typed}{' = ' if annotation else '='}{format_expression(value, module)}" if value else typed


def format_assignment(definition: Definition) -> str:
    node = definition.node
    assert isinstance(node, ast.Assign | ast.AnnAssign)
    if isinstance(node, ast.AnnAssign):
        return format_variable(definition.name, node.annotation, node.value, definition.module)
    return f"{definition.name} = {format_expression(node.value, definition.module)}"


def list_parameters(function: Function, module: str) -> list[str]:
    given = function.args

    def format_parameter(parameter: ast.arg, default: ast.expr | None = None, stars: str = "") -> str:
        return format_variable(stars + parameter.arg, parameter.annotation, default, module)

    positional = [*given.posonlyargs, *given.args]
    defaults: list[ast.expr | None] = [*[None] * (len(positional) - len(given.defaults)), *given.defaults]
    parameters = list(map(format_parameter, positional, defaults))
    if given.posonlyargs:
        parameters.insert(len(given.posonlyargs), "/")
    if given.vararg or given.kwonlyargs:
        parameters.append(format_parameter(given.vararg, stars="*") if given.vararg else "*")
    parameters += map(format_parameter, given.kwonlyargs, given.kw_defaults)
    if given.kwarg:
        parameters.append(format_parameter(given.kwarg, stars="**"))
    return parameters[1:] if positional and positional[0].arg in ("self", "cls") else parameters


def format_call(start: str, parameters: Sequence[str], end: str = "") -> str:
    line = f"{start}({', '.join(parameters)}){end}"
    if len(line) <= MAX_CODE_COLUMNS or not parameters:
        return line
    return "\n".join([f"{start}(", *(f"    {parameter}," for parameter in parameters), f"){end}"])


def format_function(name: str, function: Function, module: str) -> str:
    decorators = [ast.unparse(decorator) for decorator in function.decorator_list]
    lines = [f"@{word}" for word in decorators if word in ("abstractmethod", "classmethod", "staticmethod")]
    start = f"{'async ' * isinstance(function, ast.AsyncFunctionDef)}def {name}"
    end = f" -> {format_expression(function.returns, module, is_type=True)}" if function.returns else ""
    return "\n".join([*lines, format_call(start, list_parameters(function, module), end)])


def find_fields(cls: type) -> list[inspect.Parameter]:
    """Return the parameters of a generated constructor: that of a dataclass, a named tuple or a msgspec struct."""
    if not any(hasattr(cls, name) for name in ("__dataclass_fields__", "_fields", "__struct_fields__")):
        return []
    return [field for field in inspect.signature(cls).parameters.values() if not field.name.startswith("_")]


# -- entries


def format_heading(definition: Definition) -> str:
    """Return the heading of a public name. Anchors ignore case, so a word tells `Illegal` from `ILLEGAL`."""
    kind = "class " if isinstance(definition.node, ast.ClassDef) else "constant " if definition.name.isupper() else ""
    return f"{kind}`{definition.name}`"


def describe_members(owner: str, members: Iterable[Definition], level: int = 3) -> Iterator[str]:
    """Yield a list of the attributes and properties, then a section for each method, with a heading of this level."""
    attributes, methods = [], []
    for name, node, docstring, module in members:
        if isinstance(node, ast.Assign | ast.AnnAssign):
            declaration = format_assignment(Definition(name, node, docstring, module))
        elif not isinstance(node, Function):
            continue
        elif any(ast.unparse(decorator).endswith("property") for decorator in node.decorator_list):
            declaration = format_variable(name, node.returns, None, module)
        else:
            signature = format_code("python", format_function(name, node, module))
            methods += [f"{'#' * level} `{owner}.{name}`", signature, format_text(docstring)]
            continue
        text = wrap(escape(docstring), "  ", "  ")
        attributes.append(f"- `{declaration}`<br>\n{text}" if text else f"- `{declaration}`")
    if attributes:
        yield from ["Attributes:", "\n".join(attributes)]
    yield from methods


def describe_class(cls: type, definition: Definition) -> Iterator[str]:
    members, fields = find_members(definition), find_fields(cls)
    parameters = [format_assignment(members[field.name]) for field in fields]
    if keyword_only := [index for index, field in enumerate(fields) if field.kind is field.KEYWORD_ONLY]:
        parameters.insert(keyword_only[0], "*")
    if "__init__" in members and isinstance(constructor := members["__init__"].node, Function):
        parameters = list_parameters(constructor, members["__init__"].module)
    yield format_code("python", format_call(definition.name, parameters)) if parameters else ""
    yield format_text(definition.docstring)

    assert isinstance(definition.node, ast.ClassDef)
    public_bases = list(filter(is_public, list_bases(definition)))
    bases = [format_link(base.name, format_heading(base)) for base in public_bases]
    bases += [f"`{base}`" for base in map(ast.unparse, definition.node.bases) if base in NOTABLE_BASES]
    yield f"Base class: {', '.join(bases)}." if bases else ""

    # Without a docstring, a field says no more than the constructor, and an override no more than the base class.
    known = {field.name for field in fields} | {name for base in public_bases for name in find_members(base)}
    hidden = list_internal_members(definition)
    if members.keys() >= GENERATOR_METHODS and definition.name != "Generator":
        hidden = GENERATOR_METHODS
    members = {name: member for name, member in members.items() if name not in hidden}
    shown = [member for name, member in members.items() if name[0] != "_" and (member.docstring or name not in known)]
    if groups := find_groups(definition):
        yield from describe_groups(definition.name, groups, shown)
    else:
        yield from describe_members(definition.name, shown)


def describe_groups(owner: str, groups: Sequence[MemberGroup], members: Sequence[Definition]) -> Iterator[str]:
    """Yield a table of the public groups, then a section for each group."""
    headings = {f"{owner}: {group.title.lower()}": group for group in groups if group.title != INTERNAL_GROUP}
    rows = ((f"[{group.title}](#{format_anchor(heading)})", escape(group.text)) for heading, group in headings.items())
    yield format_table(("group", "purpose"), rows)
    for heading, group in headings.items():
        yield f"### {heading}"
        yield from describe_members(owner, (member for member in members if member.name in group.names), level=4)


def describe_module(page: ApiPage) -> Iterator[str]:
    definitions = find_public(page)
    yield wrap(page.introduction)
    yield wrap(", ".join(format_link(name, format_heading(found)) for name, found in definitions.items()))
    for name, definition in definitions.items():
        yield f"## {format_heading(definition)}"
        first_page = next(other for other in API_PAGES if find_public(other).get(name) == definition)
        if first_page != page:
            link = format_link(f"{first_page.module}.{name}", format_heading(definition), first_page.file)
            yield f"The same as {link}."
        elif isinstance(definition.node, ast.ClassDef):
            yield from describe_class(getattr(import_module(page.module), name), definition)
        elif isinstance(definition.node, Function):
            yield format_code("python", format_function(name, definition.node, definition.module))
            yield format_text(definition.docstring)
        else:
            code = format_assignment(definition)
            yield format_code("python", code if len(code) <= MAX_PROSE_COLUMNS else code.partition(" = ")[0])
            yield format_text(definition.docstring)


def describe_systems() -> Iterator[str]:
    """List `splitbrain.systems`. The members of the adapters are those of `System`, so only constructors are shown."""
    yield "## Built-in adapters"
    yield "`splitbrain.systems` exports these classes [for subclassing](../extending.md#extend-a-built-in-adapter)."
    rows = []
    for system, (adapter, *others) in import_module("splitbrain.systems")._MODULES.items():
        calls = []
        for name in others:
            definition = find_definition("splitbrain.systems", name)
            assert definition is not None
            constructor = find_members(definition).get("__init__")
            if constructor and isinstance(constructor.node, Function):
                calls.append(f"`{name}({', '.join(list_parameters(constructor.node, constructor.module))})`")
            else:
                calls.append(f"`{name}`")
        rows.append((f"[`{adapter}`](../../harness/systems/builtin/{system}.py)", ", ".join(calls)))
    yield format_table(("adapter", "client"), rows)


def generate_pages() -> dict[str, str]:
    """Return the text of each page by its file name."""
    pages = {page.file: format_page(page.module, describe_module(page)) for page in API_PAGES}
    pages["splitbrain.md"] += "".join(f"\n{block}\n" for block in describe_systems())
    return pages
