"""The graph that an isolation level wants acyclic: its edges, its components and its shortest cycle.

Each transaction has `width` consecutive nodes: a barrier, its snapshot and its commit. With a width of 2, the last two
are the same node. The barriers of keys follow those of all transactions. Barriers keep the graph linear in size: a
return leads to the barrier of the next call, and that to its own transaction and to the barrier after it.
"""

from typing import NamedTuple

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.jit.backend import Integers
from splitbrain.checkers.transactions.kernels.dependencies import FREE, NONE, PROCESS, RW, Dependencies, Table

KINDS_OF_PAIRS = 18  # of cycles of two: ww, wr or rw each way, on one key or two


class Graph(NamedTuple):
    """The edges into each node, as linked lists. A dependency keeps its number as an edge."""

    width: int
    first_edge: Integers
    next_edge: Integers
    source: Integers
    kind: Integers


def connect(graph: Graph, edge: int, source: int, target: int, kind: int) -> int:
    graph.source[edge], graph.kind[edge] = source, kind
    graph.next_edge[edge], graph.first_edge[target] = graph.first_edge[target], edge
    return edge + 1


def add_dependencies(graph: Graph, table: Table, found: Dependencies, last_kind: int) -> int:
    """Add the dependencies up to that kind, and return the number of the next edge.

    ww and wr lead from a commit to a snapshot, rw from a snapshot to a commit. So where these are two nodes, no cycle
    has two rw in a row, which is snapshot isolation (Cerone and Gotsman, 2016).
    """
    width, transaction = graph.width, table.transaction
    barriers, commit = width * len(table.status), width - 1
    for edge in interruptible(range(len(found.kind))):
        before, after, kind = found.before[edge], found.after[edge], found.kind[edge]
        if min(kind, RW) <= last_kind and (before < 0 or after < 0 or transaction[before] != transaction[after]):
            source = barriers + ~before if before < 0 else width * transaction[before] + (commit if kind < RW else 1)
            target = barriers + ~after if after < 0 else width * transaction[after] + (1 if kind < RW else commit)
            connect(graph, edge, source, target, kind)
    edge = len(found.kind)
    for snapshot in interruptible(range(1, barriers if width == 3 else 0, width)):
        edge = connect(graph, edge, snapshot, snapshot + 1, FREE)
    return edge


def add_time(graph: Graph, table: Table, committed: Integers, kind: int, edge: int) -> None:
    """Add that what has returned comes before what is called later: by anybody, or by the same PROCESS."""
    width = graph.width
    next_barrier = [NONE] * (len(table.status) if kind == PROCESS else 1)
    for event in interruptible(table.events[::-1]):
        transaction = max(event, ~event)
        if committed[transaction] != 1:
            continue
        barrier, session = width * transaction, table.process[transaction] if kind == PROCESS else 0
        later = next_barrier[session]
        if event >= 0:
            next_barrier[session] = barrier
            edge = connect(graph, edge, barrier, barrier + 1, FREE)
            if later != NONE:
                edge = connect(graph, edge, barrier, later, FREE)
        elif later != NONE:
            edge = connect(graph, edge, barrier + width - 1, later, kind)


def components(graph: Graph, events: Integers, component: Integers, order: Integers) -> int:
    """Find the strongly connected components (Tarjan, 1972). Return a node on a cycle, or NONE.

    Without a cycle, `order` is topological and `component` has each node's place in it. Transactions stand in the order
    of their returns unless an edge pulls them ahead.
    """
    nodes, width = len(component), graph.width
    cursor = graph.first_edge.copy()
    number, low = [0] * nodes, [0] * nodes
    path, waiting = [NONE], [NONE]
    visited, placed, cyclic = 0, 0, NONE
    for turn in interruptible(range(len(events) + nodes)):
        node = width * ~events[turn] + width - 1 if turn < len(events) else turn - len(events)
        if node < 0 or number[node]:
            continue
        while node != NONE:
            if not number[node]:
                number[node] = low[node] = visited = visited + 1
                waiting.append(node)
            edge = cursor[node]
            if edge != NONE:
                source = graph.source[edge]
                if not number[source]:
                    path.append(node)
                    node = source
                    continue
                if component[source] == NONE:
                    low[node] = min(low[node], low[source])
                cursor[node] = graph.next_edge[edge]
                continue
            first = placed
            while low[node] == number[node] and component[node] == NONE:
                member = waiting.pop()
                component[member], order[placed] = first, member
                placed += 1
            if placed > first + 1:
                cyclic = node
            node = path.pop()
        path.append(NONE)
    return cyclic


def shortest_cycle(graph: Graph, component: Integers, cyclic: int, effort: int) -> tuple[list[int], bool]:
    """Return the edges of a cycle with the fewest dependencies, and whether `effort` sufficed to be sure of that.

    Breadth-first, backwards, first from `cyclic` and then from every node. Each cycle is found from its lowest node, so
    these searches leave out lower ones. Most edges follow time, which keeps a search among concurrent transactions.
    """
    nodes = len(component)
    reached, via, towards, queue = [NONE] * nodes, [NONE] * nodes, [NONE] * nodes, [NONE] * (nodes + 1)
    best, fewest = [NONE], nodes + 1
    for turn in interruptible(range(nodes + 1)):
        if fewest == 2 or (turn and effort < 0):
            return best, fewest == 2
        start = queue[0] = turn - 1 if turn else cyclic
        begin, end, length, is_free = 0, 1, 0, True
        while begin < end and length < fewest and reached[start] != turn:
            place, layer_end = begin, end
            while place < (end if is_free else layer_end):
                edge = graph.first_edge[queue[place]]
                while edge != NONE:
                    source = graph.source[edge]
                    is_new = source >= turn - 1 and component[source] == component[start] and reached[source] != turn
                    if is_new and (graph.kind[edge] == FREE) == is_free:
                        reached[source], via[source], towards[source], queue[end] = turn, edge, queue[place], source
                        end += 1
                    edge, effort = graph.next_edge[edge], effort - 1
                place += 1
            if not is_free:
                begin, length = layer_end, length + 1
            is_free = not is_free
        if reached[start] == turn and length < fewest:
            best, fewest, node = [via[start]], length, towards[start]
            while node != start:
                best.append(via[node])
                node = towards[node]
    return best, True


def cycles_of_two(graph: Graph, component: Integers, key: Integers, before: Integers, effort: int) -> list[int]:
    """Return two edges, or NONE twice, for each kind of cycle between two transactions: most known anomalies."""
    found = [NONE] * (2 * KINDS_OF_PAIRS)
    for node in interruptible(range(len(component))):
        back = graph.first_edge[node]
        while back != NONE and effort > 0:
            other = graph.source[back]
            is_candidate = other > node and component[other] == component[node] and graph.kind[back] <= RW
            forth = graph.first_edge[other] if is_candidate else NONE
            while forth != NONE:
                if graph.source[forth] == node and graph.kind[forth] <= RW:
                    pair = 6 * graph.kind[forth] + 2 * graph.kind[back] + (key[before[forth]] == key[before[back]])
                    if found[2 * pair] == NONE:
                        found[2 * pair], found[2 * pair + 1] = forth, back
                forth, effort = graph.next_edge[forth], effort - 1
            back = graph.next_edge[back]
    return found
