import socket

import pytest
from confluent_kafka import Consumer, Producer
from testcontainers.core.container import DockerContainer
from testcontainers.core.wait_strategies import HealthcheckWaitStrategy


@pytest.fixture(scope="session")
def brokers():
    # A broker sends clients to its advertised address, so choose the host's port before the start.
    with socket.create_server(("127.0.0.1", 0)) as free:
        host, port = free.getsockname()
    container = DockerContainer("tidewater", command=f"dev --kafka-advertised {host}:{port}")
    container.ports["9092"] = (host, port)  # with_bind_ports would publish it on all interfaces
    with container.waiting_for(HealthcheckWaitStrategy()):
        yield f"{host}:{port}"


def test_order_arrives(brokers):
    producer = Producer({"bootstrap.servers": brokers})
    producer.produce("orders", b"hello")
    assert producer.flush(30) == 0

    consumer = Consumer({"bootstrap.servers": brokers, "group.id": "test", "auto.offset.reset": "earliest"})
    consumer.subscribe(["orders"])
    assert consumer.poll(30).value() == b"hello"
    consumer.close()
