"""The two sides of a link."""
import contextlib
import json
import os
import re
import socket
import urllib.request

import logins
from clients import Cluster
from processes import JAVA, WORK, Log, address, becomes, endpoint, jars, kill, run, start, until
from relay import Relay

BINARY = os.path.abspath("bin/tidewater")


class Kafka(Cluster):
    """Apache Kafka with ACLs. The test's own clients are super users on the listener PLAINTEXT.

    Links log in through the relay: as reader with the rights that a mirror needs, or as mover with those for moves, too.
    """
    loses_acks = True  # in a kill; librdkafka infers such an ack from the next one, without an offset

    def __init__(self, name, version, count):
        self.dir, self.kraft, self.relay = WORK / f"kafka-{name}", version != "2.8", Relay()
        self.dir.mkdir()
        self.nodes = [{listener: address() for listener in ("PLAINTEXT", "RELAYED", "CONTROLLER", "relay")} |
                      {listener: address("localhost") for listener in ("SSL", "SASL_SSL")} for _ in range(count)]
        super().__init__([node["PLAINTEXT"] for node in self.nodes])
        self.source, self.zookeeper = ",".join(node["relay"] for node in self.nodes), address()
        self.data = [self.dir / f"data-{i}" for i in range(count)]
        self.processes, self.running, self.has_users = [], {}, False
        (self.dir / "log4j.properties").write_text(
            "log4j.rootLogger=WARN,out\nlog4j.appender.out=org.apache.log4j.ConsoleAppender\nlog4j.appender.out.layout=org.apache.log4j.SimpleLayout\n")
        libs = jars() if self.kraft else jars("kafka-2.8", "test/e2e/links/kafka-2.8.xml")
        self.java = JAVA + [f"-Djava.security.krb5.conf={WORK}/krb5.conf", "-Dzookeeper.admin.enableServer=false", "-cp", f"{self.dir}:{libs}"]
        for i, node in enumerate(self.nodes):
            self.relay.listen(node["relay"], node["RELAYED"])
            file = self.write_properties(i, self.settings(i, node) | logins.kafka_settings())
            if self.kraft:
                run(*self.java, "kafka.tools.StorageTool", "format", "--cluster-id", "c291cmNlLWNsdXN0ZXItMQ", "-c", file)
        if not self.kraft:
            file = self.write_properties("zookeeper", {
                "dataDir": self.dir / "zookeeper", "clientPortAddress": "127.0.0.1", "clientPort": endpoint(self.zookeeper)[1], "tickTime": 500})
            self.processes.append(start(self.dir / "zookeeper.log", *self.java, "org.apache.zookeeper.server.ZooKeeperServerMain", file))

    def write_properties(self, name, values):
        file = self.dir / f"{name}.properties"
        file.write_text("".join(f"{key}={value}\n" for key, value in values.items()))
        return file

    def settings(self, i, node):
        listeners = ",".join(f"{name}://{node[name]}" for name in ("PLAINTEXT", "RELAYED", "SSL", "SASL_SSL"))
        majority = self.count // 2 + 1
        common = {
            "log.dirs": self.data[i], "listeners": listeners, "advertised.listeners": listeners.replace(node["RELAYED"], node["relay"]),
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,RELAYED:SASL_PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL",
            "super.users": "User:ANONYMOUS", "auto.create.topics.enable": "false", "min.insync.replicas": majority, "num.network.threads": 1,
            "offsets.topic.replication.factor": self.count, "offsets.topic.num.partitions": self.count, "group.initial.rebalance.delay.ms": 0,
            "transaction.state.log.replication.factor": self.count, "transaction.state.log.min.isr": majority,
            "transaction.state.log.num.partitions": 1, "log.cleaner.backoff.ms": 500, "log.cleaner.dedupe.buffer.size": 4 << 20,
            "log.index.size.max.bytes": 1 << 16, "log.retention.hours": 1000}
        if not self.kraft:
            return common | {"broker.id": i, "zookeeper.connect": self.zookeeper, "zookeeper.session.timeout.ms": 6000,
                             "zookeeper.connection.timeout.ms": 60000, "authorizer.class.name": "kafka.security.authorizer.AclAuthorizer"}
        return common | {
            "node.id": i, "process.roles": "broker,controller", "listeners": f"{listeners},CONTROLLER://{node['CONTROLLER']}",
            "controller.listener.names": "CONTROLLER", "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "controller.quorum.voters": ",".join(f"{j}@{other['CONTROLLER']}" for j, other in enumerate(self.nodes))}

    def start(self):
        """Starts the brokers that do not run. Kafka 2.8 exits while ZooKeeper still has its last session."""
        def serves():
            for i in range(self.count):
                if i not in self.running or self.running[i].poll() is not None:
                    self.running[i] = start(self.dir / f"{i}.log", *self.java, "kafka.Kafka", self.dir / f"{i}.properties")
                    self.processes.append(self.running[i])
            for node in self.nodes:
                socket.create_connection(endpoint(node["RELAYED"])).close()
            return self.serves()
        until("Kafka", serves)
        if not self.has_users:
            logins.create_users(self)
            self.has_users = True

    def kill(self):
        kill(*self.running.values())


class Tidewater(Cluster):
    """Brokers with a bucket. Their link has the name "old"."""
    loses_acks = False

    def __init__(self, name, old):
        self.dir, self.old, self.s3 = WORK / name, old, address()
        self.dir.mkdir()
        self.nodes = [{kind: address() for kind in ("kafka", "admin", "catalog", "registry", "rpc")} for _ in range(old.count)]
        super().__init__([node["kafka"] for node in self.nodes])
        self.logs = [Log(self.dir / f"{i}.log") for i in range(self.count)]
        self.bucket = ["--bucket", f"s3://tidewater?endpoint=http://{self.s3}&region=us-east-1",
                       "--bucket-access-key", "tidewater", "--bucket-secret-key", "tidewater"]
        self.store, self.running = start(self.dir / "store.log", BINARY, "s3", "--data-dir", self.dir / "bucket", "--addr", self.s3), {}
        self.write_keys({user: {"mechanism": "PLAIN", "user": user, "password": logins.PASSWORD} for user in ("reader", "mover")})

    def write_keys(self, entries):
        self.keys = self.dir.with_name(self.dir.name + "-keys.yaml")
        self.keys.write_text(json.dumps([{"name": name, "addresses": ["127.0.0.1:*", "localhost:*"], **entry} for name, entry in entries.items()]))

    def start(self, *flags):
        """Starts the brokers that do not run."""
        until("the store", lambda: not socket.create_connection(endpoint(self.s3)).close())
        for i, node in enumerate(self.nodes):
            if i in self.running and self.running[i].poll() is None:
                continue
            own = [f"--{kind}-addr={addr}" for kind, addr in node.items() if kind != "rpc" or self.count > 1]
            if self.count > 1:
                own += [f"--node-id={i + 1}", "--seeds=" + ",".join(other["rpc"] for other in self.nodes)]
            self.running[i] = start(self.logs[i].pipe, BINARY, "broker", "--data-dir", self.dir / f"data-{i}", "--memory=2GiB", *self.bucket,
                                    "--catalog-access-key=tidewater", "--catalog-secret-key=tidewater", "--group-initial-delay=100ms",
                                    "--link-keys-file", self.keys, *own, *flags)
        until("Tidewater", lambda: all(urllib.request.urlopen(f"http://{node['admin']}/health/ready", timeout=5) for node in self.nodes))
        until("the leaders", self.serves)

    def kill(self):
        kill(*self.running.values())

    def link_command(self, verb, *args, name="old"):
        return [BINARY, "link", verb, name, "-b", self.brokers, *args]

    def link(self, verb, *args, name="old", code=0, stderr=False):
        return run(*self.link_command(verb, *args, name=name), code=code, stderr=stderr)

    def create_link(self, user, prefix, *flags, name="old"):
        return self.link("create", "--source", self.old.source, "--keys", user, "--topic-prefix", prefix, *flags, name=name)

    def describe(self, field, name="old"):
        """Returns one field of each topic of a link."""
        return {t["name"]: t.get(field, "") for t in json.loads(self.link("describe", "--format=json", name=name)).get("topics", [])}

    def topics_metric(self):
        """Returns the first broker's count of mirror topics by state."""
        with urllib.request.urlopen(f"http://{self.nodes[0]['admin']}/metrics", timeout=30) as page:
            return {state: float(n) for state, n in re.findall(r'^tidewater_link_topics\{link="old",state="(.+)"\} (.+)$', page.read().decode(), re.M)}

    def catches_up(self, *topics):
        for topic in topics:
            until(f"the mirror of {topic}", lambda: self.ends(topic) == self.old.ends(topic))

    def reaches(self, state, *topics):
        becomes(lambda: {t: now for t, now in self.describe("state").items() if t in topics}, dict.fromkeys(topics, state), "the states")

    def last_move(self, topic):
        """Returns the newest log line about a topic's move, and the process that wrote it."""
        lines = [(line, self.running[i]) for i, log in enumerate(self.logs) for line in reversed(log.read().splitlines())
                 if f" topic={topic} " in line and "link move" in line]
        return max(lines, key=lambda pair: pair[0].split()[0], default=("", None))

    def step(self, topic):
        """Returns the step of a topic's move, or None. A broker logs a step before it sends a request for it."""
        found = re.search(r" step=(\S+)", self.last_move(topic)[0])
        return found and found[1]

    def report(self):
        for log in self.logs:
            log.resume()
            print("\n".join(line[:250] for line in log.read().splitlines()[-5:]))
        with contextlib.suppress(Exception):
            print(run("sh", "-c", '"$@" 2>&1', "-", *self.link_command("describe"), timeout=20)[-4000:], flush=True)
