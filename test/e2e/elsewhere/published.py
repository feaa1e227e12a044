"""PyIceberg reads a table through Glue while the topic is written, queried, merged, expired and cleaned."""
import json
import time
import urllib.request

import boto3
from pyiceberg.catalog.glue import GlueCatalog
from pyiceberg.table import StaticTable

import load
from servers import ENGINE, KEY, SECRET, Broker, command, start, until, write_json

GLUE = "http://127.0.0.1:5000"
LAG = 60


def client_of(service, key, secret):
    return boto3.client(service, endpoint_url=GLUE, region_name="us-east-1", aws_access_key_id=key, aws_secret_access_key=secret)


def require_signatures():
    """Makes moto check signatures and rights. Returns the key of a user who has the rights that the guide names."""
    iam = client_of("iam", KEY, SECRET)
    until("moto answers", lambda: iam.create_user(UserName="broker"))
    actions = [f"glue:{name}" for name in ("GetTable", "CreateTable", "UpdateTable", "DeleteTable", "CreateDatabase")] + ["glue:GetTables"]  # for the test
    policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": actions, "Resource": "*"}]}
    iam.put_user_policy(UserName="broker", PolicyName="publish", PolicyDocument=json.dumps(policy))
    made = iam.create_access_key(UserName="broker")["AccessKey"]
    urllib.request.urlopen(urllib.request.Request(f"{GLUE}/moto-api/reset-auth", b"0", {"Content-Type": "text/plain"}))
    return made["AccessKeyId"], made["SecretAccessKey"]


def run(age):
    print(f"-- publish to Glue, until the first pointer is {age:.0f} s old")
    start("moto", "moto_server", "-H", "127.0.0.1", "-p", "5000")
    key, secret = require_signatures()
    client = client_of("glue", key, secret)
    keys = write_json("glue-keys.yaml", {"access-key": key, "secret-key": "wrong"})
    broker = Broker(4, "published", [{"name": "aws", "type": "glue", "uri": GLUE, "region": "us-east-1", "namespaces": ["topics"], "keys-file": keys}])
    broker.start().create("Web-Clicks", publish="aws", target_lag_ms=LAG * 1000)
    writer, glue = load.Writer(broker, ["Web-Clicks"], 1), GlueCatalog("glue", client=client, **ENGINE)

    until("moto refuses a wrong signature", lambda: broker.status().index("status 403"), 60)
    write_json("glue-keys.yaml", {"access-key": key, "secret-key": secret})

    def current():
        table = glue.load_table("topics.web_clicks")
        return table.metadata_location, load.rows_of(table)

    first, first_rows = until("Glue has rows", lambda: (found := current()) and found[1][0] and found)
    began, pointers, oldest = time.time(), {first}, 0
    while time.time() - began < age:
        # Each query commits, so the catalog soon deletes the metadata files and snapshots of the first pointer.
        broker.reader("sql", 'select count(*) from "Web-Clicks"', "--engine", "builtin")
        asked = time.time()
        pointer, rows = current()
        pointers.add(pointer)
        assert len({r[:2] for r in rows}) == len(rows), "a row is there twice"
        # One record in twenty has no n, so count by offsets.
        have = sum(max((o + 1 for p, o, _ in rows if p == partition), default=0) for partition in range(3))
        oldest = max(oldest, asked - writer.acked[min(have + 10, len(writer.acked) - 1)])
        time.sleep(5)
    writer.stop()
    for job in ["optimize"], ["expire", "--older-than", "0s", "--keep", "1"], ["clean", "--older-than", "1h", "--now"]:
        command("tidewater", "table", job[0], "Web-Clicks", *job[1:], "--admin", broker.admin)
    assert load.rows_of(StaticTable.from_metadata(first, ENGINE)) == first_rows, "the first pointer has other rows now"
    want = load.expected_rows(load.read_log(broker, "Web-Clicks"), False)

    def equal():
        assert current()[1] == want

    until("Glue has all rows", equal, 2 * LAG)
    print(f"   {len(pointers)} pointers; the first still has its {len(first_rows)} rows after {time.time() - began:.0f} s; "
          f"the oldest missing record was {oldest:.0f} s old, with a target lag of {LAG} s")
    assert oldest < LAG
    command("tidewater", "topic", "alter", "Web-Clicks", "--set", "tidewater.iceberg.publish=", "--brokers", broker.kafka)

    def gone():
        assert not glue.list_tables("topics")

    until("the table has left Glue", gone, 60)
