import java.util.Arrays;
import java.util.Properties;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.KStream;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.processor.StandbyUpdateListener;
import org.apache.kafka.streams.processor.TaskId;
import org.apache.kafka.streams.state.Stores;

/**
 * Kafka Streams with exactly-once processing. Arguments: BOOTSTRAP INPUT OUTPUT STATE_DIRECTORY KEY=VALUE... Each partition of the input
 * has one key, with the values 0, 1, 2 and so on. They are copied as long as they agree with a count in a state store. Prints
 * `standby PARTITION` when a standby task has read records, and `promoted PARTITION` when one becomes active. Ends with its input.
 * With `repartition=true`, the records pass through a repartition topic first.
 */
public final class Counting implements StandbyUpdateListener {
    private Counting() {}

    public static void main(String[] arguments) throws Exception {
        Properties settings = new Properties();
        settings.put("bootstrap.servers", arguments[0]);
        settings.put("application.id", "counting");
        settings.put("state.dir", arguments[3]);
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        settings.put("processing.guarantee", "exactly_once_v2");
        settings.put("statestore.cache.max.bytes", 0);
        Arrays.stream(arguments).skip(4).map(pair -> pair.split("=", 2)).forEach(pair -> settings.put(pair[0], pair[1]));
        StreamsBuilder builder = new StreamsBuilder();
        KStream<String, String> input = builder.stream(arguments[1]);
        (settings.remove("repartition") == null ? input : input.repartition())
            .groupByKey()
            .aggregate(() -> "-1", Counting::next, Materialized.as(Stores.inMemoryKeyValueStore("last")))
            .toStream()
            .to(arguments[2]);
        KafkaStreams streams = new KafkaStreams(builder.build(), settings);
        streams.setUncaughtExceptionHandler(error -> {
            error.printStackTrace();
            return StreamThreadExceptionResponse.REPLACE_THREAD;
        });
        streams.setStandbyUpdateListener(new Counting());
        Input.haltAtEnd();
        streams.start();
    }

    @Override
    public void onUpdateStart(TopicPartition changelog, String store, long start) {}

    @Override
    public void onBatchLoaded(TopicPartition changelog, String store, TaskId task, long batchEnd, long batchSize, long end) {
        System.out.println("standby " + task.partition());
    }

    @Override
    public void onUpdateSuspended(TopicPartition changelog, String store, long offset, long end, SuspendReason reason) {
        if (reason == SuspendReason.PROMOTED) {
            System.out.println("promoted " + changelog.partition());
        }
    }

    private static String next(String key, String value, String last) {
        return Long.toString(Long.parseLong(value) - 1).equals(last) ? value : value + " after " + last + " in the store";
    }
}
