"""What the RabbitMQ example asks of its server."""

import runpy
from unittest.mock import Mock

import pytest

from support import ROOT


def test_a_queue_of_rabbitmq_keeps_a_message_that_is_delivered_often():
    pytest.importorskip("pika")
    connection = Mock()
    runpy.run_path(str(ROOT / "examples" / "rabbitmq" / "rabbitmq.py"))["Client"](connection).queue(1)
    limit = connection.channel().queue_declare.call_args.kwargs["arguments"]["x-delivery-limit"]
    assert limit > 1_000_000, "the default of RabbitMQ 4 is 20, and RabbitMQ 3 takes -1 for 0"
