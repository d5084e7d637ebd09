import org.apache.spark.sql.SparkSession;

/** Copy BOOTSTRAP CHECKPOINTS: copies `input` to `copied` with Structured Streaming. */
public final class Copy {
    private Copy() {}

    public static void main(String[] arguments) throws Exception {
        SparkSession spark = SparkSession.builder()
            .master("local[2]")
            .config("spark.driver.host", "127.0.0.1")
            .config("spark.ui.enabled", false)
            .getOrCreate();
        spark.readStream()
            .format("kafka")
            .option("kafka.bootstrap.servers", arguments[0])
            .option("subscribe", "input")
            .option("startingOffsets", "earliest")
            .load()
            .select("key", "value")
            .writeStream()
            .format("kafka")
            .option("kafka.bootstrap.servers", arguments[0])
            .option("topic", "copied")
            .option("checkpointLocation", arguments[1])
            .start()
            .awaitTermination();
    }
}
