"""Search log files that a test has written, as an environment would."""

from contextlib import closing

from splitbrain.harness.agent.log_search.files import NodeLogs
from splitbrain.harness.checks.fetched_logs import FetchedLogs


def search_logs(run, nodes, patterns, names=("node.log",)):
    searched = {}
    for node in nodes:
        with closing(NodeLogs(run / node, names, patterns)) as search:
            search.catch_up()
            searched[node] = search.report()
    logs = FetchedLogs(run, searched)
    logs.save_matches()
    return logs
