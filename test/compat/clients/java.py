"""Programs of Kafka's that run beside a suite."""
import os
import shutil

# What Kafka's scripts have on their class path, and where they log.
JVM = [shutil.which("java"), "-Xmx512m", "-XX:TieredStopAtLevel=1", "-cp", os.path.join(os.environ["KAFKA_JARS"], "*")]


def class_of(tool):
    return tool if tool.startswith(("kafka.", "org.")) else "org.apache.kafka.tools." + tool


def command(tool, *args):
    """The command that runs one of Kafka's programs in a JVM of its own."""
    return JVM + [class_of(tool), *map(str, args)]


def service(tool, *args):
    """The same for one that runs on, and tells what it does."""
    return JVM + ["-Dorg.apache.logging.log4j.level=INFO", class_of(tool), *map(str, args)]
