"""A RabbitMQ cluster with quorum queues. Needs Debian's `rabbitmq-server`, and the Python package `pika`."""

import json
from contextlib import suppress

import pika
from pika.exceptions import AMQPError

from splitbrain import NodeStatus, System

# The commands on the path switch to the user rabbitmq and to its directories.
BIN = "/usr/lib/rabbitmq/bin"

CONFIGURATION = """\
listeners.tcp.default = {node.port}
loopback_users = none
log.console = true
log.console.use_colors = off
log.file = false
cluster_partition_handling = pause_minority
cluster_formation.peer_discovery_backend = classic_config
"""

# Idle schedulers must not spin, and must not be bound to cores, since the nodes may share a machine.
ERLANG_OPTIONS = "+S 1 +sbwt none +sbwtdcpu none +sbwtdio none -setcookie splitbrain"

# RabbitMQ 4 drops a message after 20 deliveries by default. -1 lifts that limit there, but means 0 in RabbitMQ 3.
QUEUE_ARGUMENTS = {"x-queue-type": "quorum", "x-delivery-limit": 1_000_000_000}


class RabbitMQ(System):
    about = "a RabbitMQ cluster with quorum queues"
    workloads = ["at-least-once-queue"]
    settings = {"queues": ["100", "0"]}  # how many are declared before the faults; clients declare the others
    packages = ["rabbitmq-server"]
    port = 5672
    operation_timeout_s = 2
    status_timeout_s = 2
    startup_timeout_s = 120
    recovery_timeout_s = 120
    keep_data = False

    def files(self, node, nodes):
        peers = (f"cluster_formation.classic_config.nodes.{peer.name} = rabbit@{peer.address}\n" for peer in nodes)
        return {"rabbitmq.conf": CONFIGURATION.format(node=node) + "".join(peers)}

    def variables(self, node, nodes):
        return {
            "HOME": node.data,
            "RABBITMQ_NODENAME": f"rabbit@{node.address}",
            "RABBITMQ_USE_LONGNAME": "true",
            "RABBITMQ_CONFIG_FILE": f"{node.directory}/rabbitmq.conf",
            "RABBITMQ_ENABLED_PLUGINS_FILE": f"{node.data}/enabled_plugins",
            "RABBITMQ_MNESIA_BASE": node.data,
            "RABBITMQ_LOG_BASE": node.data,
            "RABBITMQ_SERVER_ERL_ARGS": ERLANG_OPTIONS,
            "RABBITMQ_CTL_ERL_ARGS": ERLANG_OPTIONS,
            "RUNNING_UNDER_SYSTEMD": "true",  # the script then replaces itself with the server, and hides no crash
        }

    def command(self, node, nodes):
        return [f"{BIN}/rabbitmq-server"]

    def form(self, nodes):
        # The nodes find each other, but one that fails to do so starts a cluster of its own.
        for node in nodes:
            connect(node, self.status_timeout_s).close()
        nodes[0].run(f"{BIN}/rabbitmqctl", "await_online_nodes", len(nodes), "--timeout", 10)
        # RabbitMQ 3.10 may never restart the replicas of a queue that was declared just before all nodes were killed.
        with connect(nodes[0], self.status_timeout_s) as connection:
            client = Client(connection)
            for key in range(int(self.tuning["queues"])):
                client.queue(key)

    def status(self, node, nodes):
        connect(node, self.status_timeout_s).close()
        return NodeStatus()

    def client(self, node, nodes):
        return Client(connect(node, self.operation_timeout_s))


class Client:
    def __init__(self, connection):
        self.connection, self.channel = connection, connection.channel()
        self.channel.confirm_delivery()
        self.declared, self.delivery = set(), None

    def enqueue(self, key, value):
        self.acknowledge()
        # This waits for the confirm. Without `mandatory`, RabbitMQ also confirms a message that reached no queue.
        persistent = pika.BasicProperties(delivery_mode=pika.DeliveryMode.Persistent)
        self.channel.basic_publish("", self.queue(key), json.dumps(value), persistent, mandatory=True)

    def dequeue(self, key):
        self.acknowledge()
        self.delivery, _, body = self.channel.basic_get(self.queue(key), auto_ack=False)
        return json.loads(body) if self.delivery else None

    def acknowledge(self):
        """Acknowledge the previous message, now that it is processed: the next call shows that it is in the history.

        If `dequeue` acknowledged its own message, a call that had timed out would discard one that no client has seen.
        """
        if self.delivery:
            self.channel.basic_ack(self.delivery.delivery_tag)
            self.delivery = None

    def queue(self, key):
        name = f"queue-{key}"
        if name not in self.declared:
            self.channel.queue_declare(name, durable=True, arguments=QUEUE_ARGUMENTS)
            self.declared.add(name)
        return name

    def close(self):
        with suppress(AMQPError):
            self.connection.close()


def connect(node, timeout_s):
    # A blocking connection sends no heartbeats while it is idle, so the server would close it.
    parameters = pika.ConnectionParameters(node.address, node.port, heartbeat=0, stack_timeout=timeout_s)
    return pika.BlockingConnection(parameters)
