import json
import subprocess

import pytest
from confluent_kafka import Consumer, Producer


@pytest.fixture(scope="session")
def tidewater():
    with subprocess.Popen(["tidewater", "dev", "--temporary", "--format", "json"], stdout=subprocess.PIPE) as process:
        try:
            yield json.loads(process.stdout.readline())  # the line comes when all is ready
        finally:
            process.terminate()


def test_order_arrives(tidewater):
    settings = {"bootstrap.servers": tidewater["brokers"]}
    producer = Producer(settings)
    producer.produce("orders", b"hello")
    assert producer.flush(30) == 0

    consumer = Consumer({**settings, "group.id": "test", "auto.offset.reset": "earliest"})
    consumer.subscribe(["orders"])
    assert consumer.poll(30).value() == b"hello"
    consumer.close()
