"""One reader for each engine.

read(name, snapshot, columns) returns the rows of the table topics.<name> as dicts: all columns if columns is None, and the
current rows if snapshot is None. Values are as the engine's Python client returns them. Engines with SQL also have sql(text).
"""
import atexit
import glob
import os
import sysconfig

from cluster import CATALOG, load


def select(columns, quote='"'):
    return "SELECT " + (", ".join(quote + c + quote for c in columns) if columns else "*")


class PyIceberg:
    def read(self, name, snapshot, columns):
        return load(name).scan(snapshot_id=snapshot, selected_fields=tuple(columns or "*")).to_arrow().to_pylist()


class DuckDB:
    def __init__(self):
        import duckdb
        self.db = duckdb.connect(config={"allow_unsigned_extensions": "true"})
        for e in ("avro", "httpfs", "iceberg"):
            path = glob.glob(f"{sysconfig.get_path('purelib')}/duckdb_extension_{e}/extensions/*/{e}.duckdb_extension")[0]
            self.db.execute(f"LOAD '{path}'")
        self.db.execute("SET TimeZone = 'UTC'; SET enable_progress_bar = false")
        self.db.execute(f"ATTACH '' AS tidewater (TYPE iceberg, ENDPOINT '{CATALOG}', AUTHORIZATION_TYPE 'none')")

    def sql(self, text):
        return self.db.execute(text).to_arrow_table().to_pylist()

    def read(self, name, snapshot, columns):
        return self.sql(f"{select(columns)} FROM tidewater.topics.{name}" + (f" AT (VERSION => {snapshot})" if snapshot else ""))


class Spark:
    def __init__(self):
        from pyspark.sql import SparkSession
        catalog = "spark.sql.catalog.tidewater"
        self.session = SparkSession.builder.master("local[2]").config(map={
            "spark.driver.memory": "1500m", "spark.driver.host": "127.0.0.1", "spark.driver.bindAddress": "127.0.0.1",
            "spark.ui.enabled": "false", "spark.ui.showConsoleProgress": "false", "spark.log.level": "OFF",
            "spark.sql.shuffle.partitions": "2", "spark.sql.session.timeZone": "UTC",
            "spark.jars": ",".join(glob.glob(os.environ["JARS"] + "/*/*.jar")),
            "spark.sql.extensions": "org.apache.iceberg.spark.extensions.IcebergSparkSessionExtensions",
            catalog: "org.apache.iceberg.spark.SparkCatalog", catalog + ".type": "rest", catalog + ".uri": CATALOG,
            catalog + ".io-impl": "org.apache.iceberg.aws.s3.S3FileIO", catalog + ".cache-enabled": "false"}).getOrCreate()

    def sql(self, text):
        return [row.asDict(recursive=True) for row in self.session.sql(text).collect()]

    def read(self, name, snapshot, columns):
        return self.sql(f"{select(columns, '`')} FROM tidewater.topics.{name}" + (f" VERSION AS OF {snapshot}" if snapshot else ""))


class Trino:
    def __init__(self):
        import trino.dbapi
        host, port = os.environ["TRINO"].split(":")
        self.connection = trino.dbapi.connect(host=host, port=int(port), user="test", timezone="UTC", request_timeout=180)

    def sql(self, text):
        cursor = self.connection.cursor()
        cursor.execute(text)
        rows = cursor.fetchall()
        names = [column.name for column in cursor.description or ()]
        return [dict(zip(names, row)) for row in rows]

    def read(self, name, snapshot, columns):
        return self.sql(f"{select(columns)} FROM tidewater.topics.{name}" + (f" FOR VERSION AS OF {snapshot}" if snapshot else ""))


class Polars:
    def __init__(self):
        os.environ["POLARS_ICEBERG_PLANNER"] = "pyiceberg"  # the default without a plugin, less a warning

    def read(self, name, snapshot, columns):
        import polars
        table = load(name)
        # Polars ignores the bucket's address from the catalog unless it is passed on.
        bucket = {k: v for k, v in table.config.items() if k.startswith("s3.")}
        # Polars has PyIceberg read tables with some kinds of delete files. It must read all others itself.
        deletes = int((table.snapshot_by_id(snapshot) or table.current_snapshot()).summary["total-delete-files"] or 0)
        frame = polars.scan_iceberg(table, snapshot_id=snapshot, storage_options=bucket, reader_override=None if deletes else "native")
        return (frame.select(columns) if columns else frame).collect().to_arrow().to_pylist()


class ChDB:
    def __init__(self):
        from chdb.session import Session
        self.session = Session()
        atexit.register(self.session.close)
        self.session.query("SET allow_experimental_database_iceberg = 1, output_format_arrow_string_as_string = 0, session_timezone = 'UTC'")
        self.session.query(f"CREATE DATABASE tidewater ENGINE = DataLakeCatalog('{CATALOG}/v1') SETTINGS catalog_type = 'rest', warehouse = 'tidewater'")

    def read(self, name, snapshot, columns):
        import pyarrow
        text = f"{select(columns)} FROM tidewater.`topics.{name}`" + (f" SETTINGS iceberg_snapshot_id = {snapshot}" if snapshot else "")
        return pyarrow.ipc.open_stream(self.session.query(text, "ArrowStream").bytes()).read_all().to_pylist()


class DataFusion:
    def read(self, name, snapshot, columns):
        from datafusion import SessionContext
        from pyiceberg_core.datafusion import IcebergDataFusionTable
        # iceberg-rust reads the table. PyIceberg only finds its metadata file.
        context, table = SessionContext(), load(name)
        context.register_table("t", IcebergDataFusionTable(table.name(), table.metadata_location, table.config))
        return context.sql(f"{select(columns)} FROM t" + (f" FOR SYSTEM_TIME AS OF {snapshot}" if snapshot else "")).to_arrow_table().to_pylist()


ENGINES = {"PyIceberg": PyIceberg, "DuckDB": DuckDB, "Spark": Spark, "Trino": Trino, "Polars": Polars, "chDB": ChDB, "DataFusion": DataFusion}
