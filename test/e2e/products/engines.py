"""Connects each engine with the blocks of its page.

An engine logs in as the user with its name. sql returns rows as tuples. connect_with_key and connect_with_signing make a second
connection, and return the rows of the table orders through it.
"""
import atexit
import glob
import os
import re
import subprocess
import sysconfig

from cluster import REPOSITORY, TOOLS, TRINO, WORK, command, start, until, write
from page import Page


class Engine:
    def __init__(self):
        self.name = type(self).__name__.lower()
        self.page = Page(f"docs/products/{self.name}.md")
        self.namespace = f"analytics_{self.name}"

    def run(self, part):
        """Runs a block of the page, and returns the rows of its last statement. Each engine has a namespace of its own."""
        return [self.sql(statement.replace("analytics", self.namespace)) for statement in self.page.statements(part)][-1]

    def table(self, name, namespace="topics", catalog="tidewater"):
        return f"{catalog}.{namespace}.{name}"

    def read(self, name, **where):
        return self.sql(f"SELECT id, amount FROM {self.table(name, **where)}")

    def tables(self):
        return [row[0] for row in self.sql("SHOW TABLES FROM tidewater.topics")]

    def hold(self, name):
        """Opens a table, and returns a function that reads it with the same client for the store. None if the engine has no such thing."""

    def check_version(self, version):
        assert f" {version}" in self.page.text, f"{self.page.path} does not name version {version}, which runs here"


def trust_in_java():
    if not os.path.exists("trust.p12"):
        command("sh", "-ec", Page("docs/engines.md").block("keytool"))


class PyIceberg:
    """It has no page of its own, and no SQL."""
    name, page = "pyiceberg", None

    def connect(self):
        names = {}
        exec(Page("docs/engine-access.md").block("load_catalog"), names)
        self.catalog = names["c"]

    def read(self, name):
        return [(row["id"], row["amount"]) for row in self.catalog.load_table(f"topics.{name}").scan().to_arrow().to_pylist()]

    def tables(self):
        return [name for _, name in self.catalog.list_tables("topics")]

    def hold(self, name):
        return None  # an open table of PyIceberg does not renew its keys


class DuckDB(Engine):
    def open(self):
        import duckdb
        self.check_version(duckdb.__version__)
        db = duckdb.connect()
        # In place of the download that DuckDB does by itself.
        for e in "avro", "httpfs", "iceberg":
            db.execute(f"""LOAD '{glob.glob(f"{sysconfig.get_path('purelib')}/duckdb_extension_{e}/extensions/*/{e}.duckdb_extension")[0]}'""")
        db.execute("SET enable_progress_bar = false")
        return db

    def connect(self):
        self.db = self.open()
        self.run("ca_cert_file")

    def sql(self, text):
        return self.db.execute(text).fetchall()

    def connect_with_key(self):
        with self.open() as db:
            db.execute(self.page.statements("ca_cert_file")[0])
            return db.execute(self.page.block("KEY_ID")).execute("SELECT id, amount FROM tidewater.topics.orders").fetchall()


class ClickHouse(Engine):
    def connect(self):
        from chdb.session import Session
        write("clickhouse.xml", self.page.block("<openSSL>"))
        self.session = Session(f"{WORK}/clickhouse?config-file={WORK}/clickhouse.xml")
        atexit.register(self.session.close)
        self.check_version(".".join(self.sql("SELECT version()")[0][0].split(".")[:2]))
        self.run("SET allow_database_iceberg")
        self.run("allow_insert_into_iceberg")

    def sql(self, text):
        return [tuple(line.split("\t")) for line in self.session.query(text, "TSV").bytes().decode().splitlines()]

    def table(self, name, namespace="topics", catalog="tidewater"):
        return f"{catalog}.`{namespace}.{name}`"

    def tables(self):
        return [name.removeprefix("topics.") for name, in self.sql("SHOW TABLES FROM tidewater") if name.startswith("topics.")]

    def connect_with_key(self):
        self.sql(self.page.block("vended_credentials = false").replace("DATABASE tidewater", "DATABASE keyed"))
        return self.read("orders", catalog="keyed")


class Trino(Engine):
    def connect(self):
        import trino.dbapi
        trust_in_java()
        write("trino/jvm.config", self.page.block("trustStore"))
        settings = self.page.settings("connector.name")
        for catalog, lines in ("tidewater", settings), ("keyed", settings | self.page.settings("aws-access-key")):
            write(f"trino/catalog/{catalog}.properties", "".join(f"{name}={value}\n" for name, value in lines.items()))
        host, port = TRINO.split(":")
        start("trino", f"{REPOSITORY}/test/e2e/trino", TOOLS, f"{WORK}/trino", port)
        until("Trino", lambda: "SERVER STARTED" in open("trino.log").read())
        self.connection = trino.dbapi.connect(host=host, port=int(port), user="test", request_timeout=180)
        self.check_version(self.sql("SELECT version()")[0][0])

    def sql(self, text):
        from trino.exceptions import TrinoQueryError
        try:
            return [tuple(row) for row in self.connection.cursor().execute(text).fetchall()]
        except TrinoQueryError as e:  # its own message lacks the answer of the catalog or the store
            messages, cause = [], e.failure_info
            while cause:
                messages.append(cause.get("message", ""))
                cause = cause.get("cause")
            raise RuntimeError(": ".join(messages)) from e

    def connect_with_key(self):
        return self.read("orders", catalog="keyed")


class Spark(Engine):
    def connect(self):
        from pyspark.sql import SparkSession
        trust_in_java()
        self.settings = self.page.settings("SparkCatalog")
        # The packages are installed already.
        jars = [glob.glob(f"{TOOLS}/jars/*/{'-'.join(package.split(':')[1:])}.jar")[0] for package in self.settings.pop("spark.jars.packages").split(",")]
        small = {"spark.master": "local[2]", "spark.driver.memory": "1g", "spark.driver.host": "127.0.0.1", "spark.driver.bindAddress": "127.0.0.1",
                 "spark.driver.defaultJavaOptions": "-XX:TieredStopAtLevel=1", "spark.sql.shuffle.partitions": "2", "spark.jars": ",".join(jars),
                 "spark.ui.enabled": "false", "spark.ui.showConsoleProgress": "false", "spark.log.level": "OFF"}
        write("spark/spark-defaults.conf", "".join(f"{name}={value}\n" for name, value in (self.settings | small).items()))
        os.environ |= {"SPARK_CONF_DIR": f"{WORK}/spark", "SPARK_LOCAL_IP": "127.0.0.1"}
        self.session = SparkSession.builder.getOrCreate()
        self.check_version(self.session.version)

    def sql(self, text):
        return [tuple(row) for row in self.session.sql(text).collect()]

    def tables(self):
        return [row[1] for row in self.sql("SHOW TABLES FROM tidewater.topics")]

    def hold(self, name):
        frame = self.session.table(self.table(name))
        frame.collect()
        return lambda: [tuple(row) for row in frame.select("id", "amount").collect()]

    def connect_as(self, catalog, part):
        for name, value in (self.settings | self.page.settings(part)).items():
            if name.startswith("spark.sql.catalog."):
                self.session.conf.set(name.replace("tidewater", catalog), value)
        return self.read("orders", catalog=catalog)

    def connect_with_key(self):
        return self.connect_as("keyed", "access-key-id")

    def connect_with_signing(self):
        return self.connect_as("signed", "remote-signing")


class Flink(Engine):
    def connect(self):
        trust_in_java()
        for jar in re.findall(r"`([\w.-]+\.jar)`", self.page.text):
            assert os.path.exists(f"{TOOLS}/flink/{jar}"), f"{self.page.path} names {jar}, but flink.xml does not"
        self.check_version(re.search(r"flink-clients-(.*)\.jar", glob.glob(f"{TOOLS}/flink/flink-clients-*")[0])[1])
        options = self.page.block("env.java.opts").split(":", 1)[1].split()
        self.shell = start("flink", "java", "-Xmx1g", "-XX:TieredStopAtLevel=1", f"-Djava.io.tmpdir={WORK}", *options, "-cp", f"{TOOLS}/flink/*",
                           f"{REPOSITORY}/test/e2e/products/FlinkShell.java", stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1)
        self.run("CREATE CATALOG")

    def sql(self, text):
        print(" ".join(text.split()), file=self.shell.stdin)
        rows = []
        for line in self.shell.stdout:
            if line == "ok\n":
                return rows
            if line.startswith("error "):
                raise RuntimeError(line)
            if line.startswith("row\t"):
                rows.append(tuple(line.rstrip("\n").split("\t")[1:]))
        raise RuntimeError("Flink has ended")

    def hold(self, name):
        for statement in self.page.statements("monitor-interval"):
            self.sql(statement.replace("orders", name))
        self.sql("SET 'execution.runtime-mode' = 'batch'")
        return lambda: self.sql("STREAMED")

    def connect_as(self, catalog, options):
        create = self.page.statements("CREATE CATALOG")[0].replace("CATALOG tidewater", f"CATALOG {catalog}")
        self.sql(re.sub(r"'header\.X-Iceberg-Access-Delegation' = '.*'", options, create))
        return self.read("orders", catalog=catalog)

    def connect_with_key(self):
        return self.connect_as("keyed", self.page.block("access-key-id"))

    def connect_with_signing(self):
        return self.connect_as("signed", self.page.block("remote-signing"))


ENGINES = {engine.__name__.lower(): engine for engine in (PyIceberg, DuckDB, ClickHouse, Trino, Spark, Flink)}
