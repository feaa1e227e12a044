"""Leads most of the requests of schemathesis to a cluster, a topic and a consumer that exist. The others would all get 404."""

import os
import zlib

import requests
import schemathesis

PROXY, CLUSTER = os.environ["PROXY"], os.environ["CLUSTER"]
INSTANCE = f"{PROXY}/consumers/billing/instances/one"


def prepare():
    """Creates again what earlier requests have deleted."""
    if requests.get(f"{PROXY}/topics/orders/partitions/0").status_code == 404:
        requests.post(f"{PROXY}/topics/orders", json={"records": [{"value": 1}]}, headers={"Content-Type": "application/vnd.kafka.json.v2+json"})
    if requests.post(f"{PROXY}/consumers/billing", json={"name": "one", "auto.offset.reset": "earliest"}).ok:
        requests.post(f"{INSTANCE}/assignments", json={"partitions": [{"topic": "orders", "partition": 0}]})


@schemathesis.hook
def before_call(context, case, **kwargs):
    path, query = case.path_parameters or {}, case.query or {}
    # Waits and large topics would only cost time.
    if case.path.endswith("/records") and case.method == "GET" and isinstance(query, dict):
        if str(query.get("timeout", 0)).lstrip("-").isdigit():
            case.query = {**query, "timeout": 0}
    if isinstance(case.body, dict) and isinstance(case.body.get("partitions_count"), int) and 8 < case.body["partitions_count"] < 1 << 20:
        case.body["partitions_count"] = 8
    if "cluster" in path:
        path["cluster"] = CLUSTER
    if zlib.crc32(repr((path, query, case.body)).encode(errors="replace")) % 4 > 0 and not case.meta.phase.name.value == "stateful":
        prepare()
        known = {"topic": "orders", "partition": 0, "group": "billing", "instance": "one"}
        path.update({name: value for name, value in known.items() if name in path})


@schemathesis.hook
def filter_failure(context, failure, case, response):
    """Drops the two cases in which schemathesis guesses wrongly what a resource is."""
    # A DELETE of a topic's property resets it to its default.
    if type(failure).__name__ == "UseAfterFree" and "/configs/" in failure.free:
        return case.method == "GET" and not response.json()["is_default"]
    # A lost consumer has the code 40403. The codes 40401 and 40402 are about a topic in the body.
    if type(failure).__name__ != "EnsureResourceAvailability" or not case.path.startswith("/consumers/"):
        return True
    return response.json()["error_code"] not in (40401, 40402)
