"""Build the graph that an isolation level requires to be acyclic, and find its components and its shortest cycle.

Each transaction has `width` consecutive nodes: a barrier, its snapshot and its commit. With a width of 2, the last two
are the same node. The barriers of keys follow the nodes of all transactions. Barriers are auxiliary nodes that keep the
graph linear in size: a return has an edge to the barrier of the next call, which has edges to its own transaction and
to the next barrier.
"""

from dataclasses import dataclass

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.kernels import shims as cython
from splitbrain.checkers.kernels.c_types import Bool, Word, Words, make_array
from splitbrain.checkers.transactions.kernels.dependencies import FREE, NONE, PROCESS, RW, Dependencies, Table

TWO_CYCLE_KINDS = 18  # ww, wr or rw in each direction, on one key or two


@cython.cclass
@dataclass(repr=False, eq=False)
class Graph:
    """The edges into each node, as linked lists. A dependency keeps its number as an edge."""

    width: Word
    first_edge: Words
    next_edge: Words
    source: Words
    kind: Words


@cython.cclass
@dataclass(repr=False, eq=False)
class TimeNodes:
    """The nodes that time edges lead to, as offsets from the first node of each transaction."""

    included: Words  # 1 for a transaction that is ordered
    barrier: Word
    call: Word


@cython.cfunc
def add_edge(graph: Graph, edge: Word, source: Word, target: Word, kind: Word) -> Word:
    """Store an edge under the number `edge`, and return the next number."""
    graph.source[edge], graph.kind[edge] = source, kind
    graph.next_edge[edge], graph.first_edge[target] = graph.first_edge[target], edge
    return edge + 1


@cython.ccall
def add_dependencies(graph: Graph, table: Table, dependencies: Dependencies, last_kind: Word) -> Word:
    """Add the dependencies up to `last_kind`, and return the number of the next edge.

    ww and wr edges lead from a commit to a snapshot, and rw edges from a snapshot to a commit. If these are separate
    nodes, no cycle can have two consecutive rw edges, which characterizes snapshot isolation (Cerone and Gotsman,
    2016).
    """
    width, transaction = graph.width, table.transaction
    barriers, commit = width * len(table.status), width - 1
    for edge in interruptible(range(len(dependencies.kind))):
        before, after, kind = dependencies.before[edge], dependencies.after[edge], dependencies.kind[edge]
        if min(kind, RW) <= last_kind and (before < 0 or after < 0 or transaction[before] != transaction[after]):
            source = barriers + ~before if before < 0 else width * transaction[before] + (commit if kind < RW else 1)
            target = barriers + ~after if after < 0 else width * transaction[after] + (1 if kind < RW else commit)
            add_edge(graph, edge, source, target, kind)
    edge = len(dependencies.kind)
    for snapshot in interruptible(range(1, barriers if width == 3 else 0, 3)):
        edge = add_edge(graph, edge, snapshot, snapshot + 1, FREE)
    return edge


@cython.ccall
def add_time_edges(graph: Graph, table: Table, events: Words, kind: Word, nodes: TimeNodes, edge: Word) -> Word:
    """Order each return before all later calls (REALTIME), or before the later calls of the same process (PROCESS).

    The new edges are numbered from `edge`. Returns the number of the next edge.
    """
    width = graph.width
    next_barrier = make_array(len(table.status) if kind == PROCESS else 1, NONE)
    for index in interruptible(range(len(events) - 1, -1, -1)):
        event = events[index]
        transaction = max(event, ~event)
        if nodes.included[transaction] != 1:
            continue
        first, session = width * transaction, table.process[transaction] if kind == PROCESS else 0
        barrier, later = first + nodes.barrier, next_barrier[session]
        if event >= 0:
            next_barrier[session] = barrier
            edge = add_edge(graph, edge, barrier, first + nodes.call, FREE)
            if later != NONE:
                edge = add_edge(graph, edge, barrier, later, FREE)
        elif later != NONE:
            edge = add_edge(graph, edge, first + width - 1, later, kind)
    return edge


@cython.ccall
def find_components(graph: Graph, events: Words, component: Words, order: Words) -> Word:
    """Find the strongly connected components (Tarjan, 1972). Return a node on a cycle, or NONE.

    Without a cycle, `order` is topological and `component` holds each node's index in it. Transactions are in the order
    of their returns unless an edge moves them earlier.
    """
    nodes, width = len(component), graph.width
    cursor = make_array(nodes)
    number, low = make_array(nodes), make_array(nodes)
    path, stack = make_array(nodes + 1), make_array(nodes)
    visited = ordered = stacked = 0
    node_on_cycle = NONE
    for iteration in interruptible(range(len(events) + nodes)):
        node = width * ~events[iteration] + width - 1 if iteration < len(events) else iteration - len(events)
        if node < 0 or number[node]:
            continue
        path[0], depth = NONE, 1
        while node != NONE:
            if not number[node]:
                number[node] = low[node] = visited = visited + 1
                cursor[node], stack[stacked] = graph.first_edge[node], node
                stacked += 1
            edge = cursor[node]
            if edge != NONE:
                source = graph.source[edge]
                if not number[source]:
                    path[depth], depth, node = node, depth + 1, source
                    continue
                if component[source] == NONE:
                    low[node] = min(low[node], low[source])
                cursor[node] = graph.next_edge[edge]
                continue
            first = ordered
            while low[node] == number[node] and component[node] == NONE:
                stacked -= 1
                member = stack[stacked]
                component[member], order[ordered] = first, member
                ordered += 1
            if ordered > first + 1:
                node_on_cycle = node
            depth -= 1
            node = path[depth]
    return node_on_cycle


@cython.ccall
def find_shortest_cycle(graph: Graph, component: Words, node_on_cycle: Word, budget: Word) -> tuple[list[int], bool]:
    """Return the edges of a cycle with the fewest dependencies, and whether `budget` sufficed to prove it minimal.

    Searches breadth-first along reversed edges, first from `node_on_cycle` and then from every node. Each cycle is
    found from its lowest node, so the later searches skip lower nodes. Most edges point forward in time, which confines
    a search to concurrent transactions.
    """
    nodes = len(component)
    reached, via, towards, queue = (
        make_array(nodes, NONE),
        make_array(nodes, NONE),
        make_array(nodes, NONE),
        make_array(nodes + 1, NONE),
    )
    best, best_length = [NONE], nodes + 1
    for iteration in interruptible(range(nodes + 1)):
        if best_length == 2 or (iteration and budget < 0):
            return best, best_length == 2
        start = queue[0] = iteration - 1 if iteration else node_on_cycle
        begin, end, length, is_free = 0, 1, 0, True
        while begin < end and length < best_length and reached[start] != iteration:
            index, layer_end = begin, end
            while index < (end if is_free else layer_end):
                edge = graph.first_edge[queue[index]]
                while edge != NONE:
                    source = graph.source[edge]
                    is_new: Bool = (
                        source >= iteration - 1
                        and component[source] == component[start]
                        and reached[source] != iteration
                    )
                    if is_new and (graph.kind[edge] == FREE) == is_free:
                        reached[source], via[source], towards[source], queue[end] = (
                            iteration,
                            edge,
                            queue[index],
                            source,
                        )
                        end += 1
                    edge, budget = graph.next_edge[edge], budget - 1
                index += 1
            if not is_free:
                begin, length = layer_end, length + 1
            is_free = not is_free
        if reached[start] == iteration and length < best_length:
            best, best_length, node = [via[start]], length, towards[start]
            while node != start:
                best.append(via[node])
                node = towards[node]
    return best, True


@cython.ccall
def find_two_cycles(graph: Graph, component: Words, key: Words, before: Words, budget: Word) -> Words:
    """Return two edges, or NONE twice, for each kind of two-transaction cycle. Most well-known anomalies are such.

    Kinds may be missed once `budget` edges have been followed.
    """
    examples = make_array(2 * TWO_CYCLE_KINDS, NONE)
    for node in interruptible(range(len(component))):
        incoming = graph.first_edge[node]
        while incoming != NONE and budget > 0:
            other = graph.source[incoming]
            is_candidate: Bool = other > node and component[other] == component[node] and graph.kind[incoming] <= RW
            outgoing = graph.first_edge[other] if is_candidate else NONE
            while outgoing != NONE:
                if graph.source[outgoing] == node and graph.kind[outgoing] <= RW:
                    pair: Word = (
                        6 * graph.kind[outgoing]
                        + 2 * graph.kind[incoming]
                        + (key[before[outgoing]] == key[before[incoming]])
                    )
                    if examples[2 * pair] == NONE:
                        examples[2 * pair], examples[2 * pair + 1] = outgoing, incoming
                outgoing, budget = graph.next_edge[outgoing], budget - 1
            incoming = graph.next_edge[incoming]
    return examples
