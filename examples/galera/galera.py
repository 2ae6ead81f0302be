"""A MariaDB Galera cluster. Needs the Debian packages in `Galera.packages`, and the Python package `pymysql`."""

import json

import pymysql

from splitbrain import Check, NodeStatus, System

CONFIGURATION = """\
[mysqld]
user = mysql
datadir = {node.data}
socket = /tmp/mysql.sock
bind_address = {node.address}
skip_name_resolve
binlog_format = ROW
innodb_autoinc_lock_mode = 2
innodb_buffer_pool_size = 32M
innodb_log_file_size = 8M
wsrep_on = ON
wsrep_provider = /usr/lib/galera/libgalera_smm.so
# By default, the others wait 5 s for a node that is cut off, which is as long as many faults last.
wsrep_provider_options = "gcache.size=8M; evs.suspect_timeout=PT2S; evs.keepalive_period=PT0.5S"
wsrep_cluster_address = gcomm://{peers}
wsrep_node_address = {node.address}
wsrep_sst_method = rsync
!include {node.directory}/bootstrap.cnf
"""

SESSION_SETTINGS = {
    # The node catches up with the cluster before each statement.
    "strict": "SET wsrep_sync_wait = 7",
    # It does so only before updates, and answers reads even while it is cut off.
    "weak": "SET wsrep_sync_wait = 6, wsrep_dirty_reads = ON",
}


class ReplicasAgree(Check):
    """After the run, every node has the same rows."""

    name = "replicas"

    def check(self, history, logs, nodes):
        first, *others = (read_table(node) for node in nodes)
        for node, rows in zip(nodes[1:], others, strict=True):
            assert rows == first, f"{node.name} and {nodes[0].name} differ in {sorted(rows ^ first)}"


class Galera(System):
    about = "a MariaDB Galera cluster"
    workloads = ["cas-register", "register"]
    settings = {"reads": ["strict", "weak"]}
    packages = ["mariadb-server", "galera-4", "rsync"]
    port = 3306
    exclude_faults = ["kill"]  # after the loss of a quorum, Galera waits for an operator
    checks = [ReplicasAgree]
    fatal_log_patterns = ["Reversing history"]  # the node has applied a write that the cluster has lost
    operation_timeout_s = 2
    status_timeout_s = 2
    startup_timeout_s = 180  # the nodes join one at a time, and each copies the whole database
    recovery_timeout_s = 120
    keep_data = False

    def files(self, node, nodes):
        configuration = CONFIGURATION.format(node=node, peers=",".join(peer.address for peer in nodes))
        bootstrap = "[mysqld]\nwsrep_new_cluster\n" if node == nodes[0] else ""
        return {"my.cnf": configuration, "bootstrap.cnf": bootstrap}

    def setup_commands(self, node, nodes):
        install = ["mariadb-install-db", f"--defaults-file={node.directory}/my.cnf", "--skip-test-db"]
        # The other nodes get their database from the first one when they join.
        return [["chown", "mysql", node.data], *([install] if node == nodes[0] else [])]

    def command(self, node, nodes):
        return ["/usr/sbin/mariadbd", f"--defaults-file={node.directory}/my.cnf"]

    def form(self, nodes):
        statements = """
            CREATE DATABASE IF NOT EXISTS test;
            CREATE TABLE IF NOT EXISTS test.registers (name VARCHAR(40) PRIMARY KEY, value VARCHAR(40));
            CREATE USER IF NOT EXISTS test;
            GRANT ALL ON test.* TO test;
        """
        nodes[0].run(["mariadb", "--socket=/tmp/mysql.sock"], input=statements)
        # After a restart, the first node must rejoin this cluster, not found another.
        nodes[0].run(["truncate", "--size=0", "bootstrap.cnf"])

    def status(self, node, nodes):
        read_table(node, self.status_timeout_s)  # fails unless the node is in the primary component and has caught up
        return NodeStatus()

    def client(self, node, nodes):
        # The driver times out first, so that the history has its error message.
        return Client(connect(node, 0.9 * self.operation_timeout_s, self.tuning["reads"]))


class Client:
    def __init__(self, connection):
        self.connection, self.cursor = connection, connection.cursor()

    def read(self, key):
        self.cursor.execute("SELECT value FROM test.registers WHERE name = %s", [str(key)])
        row = self.cursor.fetchone()
        return row and json.loads(row[0])

    def write(self, key, value):
        self.cursor.execute("REPLACE INTO test.registers VALUES (%s, %s)", [str(key), json.dumps(value)])

    def cas(self, key, old, new):
        if old is None:
            insert = "INSERT IGNORE INTO test.registers VALUES (%s, %s)"
            return self.cursor.execute(insert, [str(key), json.dumps(new)]) == 1
        update = "UPDATE test.registers SET value = %s WHERE name = %s AND value = %s"
        return self.cursor.execute(update, [json.dumps(new), str(key), json.dumps(old)]) == 1

    def close(self):
        self.connection.close()


def connect(node, timeout_s, reads="strict"):
    return pymysql.connect(
        host=node.address,
        port=node.port,
        user="test",
        autocommit=True,
        ssl_disabled=True,
        init_command=SESSION_SETTINGS[reads],
        client_flag=pymysql.constants.CLIENT.FOUND_ROWS,  # count the rows that match, even if they do not change
        connect_timeout=timeout_s,
        read_timeout=timeout_s,
        write_timeout=timeout_s,
    )


def read_table(node, timeout_s=10):
    with connect(node, timeout_s) as connection, connection.cursor() as cursor:
        cursor.execute("SELECT name, value FROM test.registers")
        return set(cursor.fetchall())
