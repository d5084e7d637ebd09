import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.state.Stores;

/**
 * Counts by key with Kafka Streams, exactly once, and prints the CPU seconds for the second half of the records. Arguments: BOOTSTRAP
 * INPUT APPLICATION STATE_DIRECTORY RECORDS CACHE_BYTES. Ends with its input.
 */
public final class CountCost {
    private final long records;
    private long handled;
    private long beganNanos;

    private CountCost(long records) {
        this.records = records;
    }

    public static void main(String[] arguments) {
        Properties settings = new Properties();
        settings.put("bootstrap.servers", arguments[0]);
        settings.put("application.id", arguments[2]);
        settings.put("state.dir", arguments[3]);
        settings.put("processing.guarantee", "exactly_once_v2");
        settings.put("statestore.cache.max.bytes", arguments[5]);
        CountCost cost = new CountCost(Long.parseLong(arguments[4]));
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream(arguments[1], Consumed.with(Serdes.String(), Serdes.ByteArray()))
            .peek((_, _) -> cost.note())
            .groupByKey()
            .count(Materialized.as(Stores.inMemoryKeyValueStore("counts")))
            .toStream()
            .to(arguments[1] + "-counts", Produced.with(Serdes.String(), Serdes.Long()));
        Input.haltAtEnd();
        new KafkaStreams(builder.build(), settings).start();
    }

    private void note() {
        if (++handled == records / 2) {
            beganNanos = cpuNanos();
        } else if (handled == records) {
            System.out.println((cpuNanos() - beganNanos) / 1e9);
        }
    }

    private static long cpuNanos() {
        return ProcessHandle.current().info().totalCpuDuration().orElseThrow().toNanos();
    }
}
