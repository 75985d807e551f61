"""Spark with its tables and its event log on the default file system."""

import json
import os
import sys

from pyspark.sql import SparkSession
from support import main


def round_trip(url):
    # The name of this machine need not resolve.
    os.environ.update(
        SPARK_LOCAL_IP="127.0.0.1", SPARK_LOCAL_HOSTNAME="localhost", PYSPARK_PYTHON=sys.executable
    )
    settings = {
        "spark.ui.enabled": "false",
        "spark.ui.showConsoleProgress": "false",
        "spark.driver.memory": "512m",
        "spark.driver.extraJavaOptions": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC",
        "spark.sql.shuffle.partitions": "2",
        "spark.eventLog.enabled": "true",
        "spark.eventLog.compress": "false",
        "spark.eventLog.dir": f"{url}/events",
    }
    spark = SparkSession.builder.master("local[2]").config(map=settings).getOrCreate()
    jvm, application = spark._jvm, spark.sparkContext.applicationId
    log = f"{url}/events/eventlog_v2_{application}/events_1_{application}"
    fs = jvm.org.apache.hadoop.fs.Path(url + "/").getFileSystem(spark._jsc.hadoopConfiguration())

    def events(path):
        text = fs.open(jvm.org.apache.hadoop.fs.Path(path)).readAllBytes().decode()
        # The last line of an open log may be incomplete.
        return [json.loads(line)["Event"] for line in text.split("\n")[:-1]]

    colours = ["red", "a b=c%", "x:y"]
    colour = f"array{tuple(colours)}[id % 3] as colour"
    table = f"{url}/table"
    for mode, start, end in (("error", 0, 10), ("overwrite", 0, 2000), ("append", 2000, 3000)):
        spark.range(start, end).selectExpr("id", colour).write.mode(mode).partitionBy("colour").parquet(table)
    frame = spark.read.parquet(table)
    assert sorted(map(tuple, frame.collect())) == [(number, colours[number % 3]) for number in range(3000)]
    assert frame.where("colour = 'red'").count() == 1000

    if url.startswith("hdfs:"):
        fs.rename(*(jvm.org.apache.hadoop.fs.Path(url + it) for it in ("/table/colour=red", "/red")))
        fs.getClient().createSymlink("/red", "/table/colour=red", False)
        assert spark.read.parquet(table).count() == 3000

    spark.sparkContext._jsc.sc().listenerBus().waitUntilEmpty()
    assert "SparkListenerJobEnd" in events(log)
    spark.stop()
    assert events(log)[-1] == "SparkListenerApplicationEnd"


main(round_trip)
