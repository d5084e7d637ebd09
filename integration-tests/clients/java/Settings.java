import java.util.Arrays;
import java.util.Properties;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** Settings of Java's client from the command line. */
final class Settings {
    private Settings() {}

    /** The settings that `arguments` has as KEY=VALUE from index `from` on, for keys and values of bytes. */
    static Properties of(String[] arguments, int from) {
        Properties settings = new Properties();
        settings.put("key.serializer", ByteArraySerializer.class.getName());
        settings.put("value.serializer", ByteArraySerializer.class.getName());
        settings.put("key.deserializer", ByteArrayDeserializer.class.getName());
        settings.put("value.deserializer", ByteArrayDeserializer.class.getName());
        settings.put("auto.offset.reset", "earliest");
        Arrays.stream(arguments).skip(from).map(pair -> pair.split("=", 2)).forEach(pair -> settings.put(pair[0], pair[1]));
        return settings;
    }

    /** The same for a share consumer, which refuses `auto.offset.reset`. */
    static Properties forShareGroup(String[] pairs) {
        Properties settings = of(pairs, 0);
        settings.remove("auto.offset.reset");
        return settings;
    }
}
