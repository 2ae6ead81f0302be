"""DBOS 2 on PostgreSQL. It needs PostgreSQL's server, and `LIBRARY_PYTHON` with the package `dbos`.

splitbrain campaign --system examples/library/on_postgresql.py --env local --nodes 3 --nemesis explore
"""

from library import Library

from splitbrain import Helper

# Debian keeps its servers out of PATH. PostgreSQL refuses to run as root, so it gets a user namespace.
AS_USER = 'PATH=$PATH:$(ls -d /usr/lib/postgresql/*/bin | tail -n 1); exec unshare --map-user=nobody "$@"'


def as_user(*command):
    return ["sh", "-c", AS_USER, "sh", *command]


POSTGRESQL = Helper(
    as_user("postgres", "-D", "data", "-h", "*", "-k", "", "-c", "dynamic_shared_memory_type=mmap"),
    port=5432,
    setup_commands=[
        as_user("initdb", "-D", "data", "-U", "postgres", "-E", "UTF8", "--locale=C", "--no-sync"),
        "echo 'host all all all trust' >>data/pg_hba.conf",
    ],
    ready_command=as_user("pg_isready", "-h", "localhost"),
)


class Workflows(Library):
    about = "sets whose elements are added by queued workflows of DBOS"
    module = "dbos_workflows"
    helpers = {"db": POSTGRESQL}
    promised_consistency = "eventual"  # `add` returns once the workflow is queued
    convergence_s = 1
    recovery_timeout_s = 20
