import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.state.Stores;

/**
 * Kafka Streams with exactly-once processing. Arguments: BOOTSTRAP INPUT OUTPUT STATE_DIRECTORY. Each partition of the input has one
 * key, with the values 0, 1, 2 and so on. They are copied as long as they agree with a count in a state store. Ends with its input.
 */
public final class Counting {
    private Counting() {}

    public static void main(String[] arguments) throws Exception {
        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream(arguments[1])
            .groupByKey()
            .aggregate(() -> "-1", Counting::next, Materialized.as(Stores.inMemoryKeyValueStore("last")))
            .toStream()
            .to(arguments[2]);
        Properties settings = new Properties();
        settings.put("bootstrap.servers", arguments[0]);
        settings.put("application.id", "counting");
        settings.put("state.dir", arguments[3]);
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        settings.put("processing.guarantee", "exactly_once_v2");
        settings.put("statestore.cache.max.bytes", 0);
        settings.put("session.timeout.ms", 10_000);
        KafkaStreams streams = new KafkaStreams(builder.build(), settings);
        streams.setUncaughtExceptionHandler(error -> {
            error.printStackTrace();
            return StreamThreadExceptionResponse.REPLACE_THREAD;
        });
        streams.start();
        System.in.readAllBytes();
        Runtime.getRuntime().halt(0);
    }

    private static String next(String key, String value, String last) {
        return Long.toString(Long.parseLong(value) - 1).equals(last) ? value : value + " after " + last + " in the store";
    }
}
