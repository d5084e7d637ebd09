import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;

/**
 * The loads of the benchmark. Each line of the input is one measurement, `BOOTSTRAP TOPIC MILLISECONDS LOAD`, and gets one line with its
 * figures. LOAD is `flood`, `read`, `commits PRODUCERS`, `fill RECORDS` or `queue MEMBERS RECORDS`, where
 * RECORDS are those of each partition. `steady-begin RATE` starts a load that runs until `steady-end`, which has its figures.
 */
public final class Loads {
    private static final byte[] VALUE = new byte[1024];
    private static final byte[] SMALL_VALUE = new byte[200];
    private static final Duration PATIENCE = Duration.ofSeconds(60);

    record Load(String bootstrap, String topic, long nanos) {
        Properties settings() {
            return Settings.of(new String[] {"bootstrap.servers=" + bootstrap}, 0);
        }
    }

    /** A producer that has written to every partition, so that its connections and their files exist. */
    private static final class Writer implements AutoCloseable {
        private final KafkaProducer<byte[], byte[]> producer;
        private final String topic;
        private final AtomicReference<Exception> failure = new AtomicReference<>();

        Writer(Properties settings, String topic) {
            this.producer = new KafkaProducer<>(settings);
            this.topic = topic;
            sendToEach();
            flush();
        }

        void send(Integer partition, byte[] value) {
            producer.send(new ProducerRecord<>(topic, partition, null, value), (metadata, error) -> {
                if (error != null) {
                    failure.set(error);
                }
            });
        }

        void sendToEach() {
            producer.partitionsFor(topic).forEach(to -> send(to.partition(), SMALL_VALUE));
        }

        void flush() {
            producer.flush();
            if (failure.get() != null) {
                throw new IllegalStateException("a record failed", failure.get());
            }
        }

        @Override
        public void close() {
            producer.close();
        }
    }

    private Loads() {}

    public static void main(String[] arguments) throws Exception {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        Steady steady = null;
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split(" ");
            Load load = new Load(words[0], words[1], TimeUnit.MILLISECONDS.toNanos(Long.parseLong(words[2])));
            System.out.println(switch (words[3]) {
                case "flood" -> flood(load);
                case "read" -> read(load);
                case "commits" -> Double.toString(Commits.rate(Integer.parseInt(words[4]), load));
                case "fill" -> fill(Long.parseLong(words[4]), load);
                case "queue" -> Double.toString(Queue.rate(Integer.parseInt(words[4]), Long.parseLong(words[5]), load));
                case "steady-begin" -> {
                    steady = new Steady(Long.parseLong(words[4]), load);
                    yield "";
                }
                case "steady-end" -> steady.end();
                default -> throw new IllegalArgumentException(line);
            });
        }
    }

    /** Produces as fast as possible. Returns the bytes, and the seconds until all were acknowledged. */
    private static String flood(Load load) {
        try (Writer writer = new Writer(load.settings(), load.topic)) {
            long bytes = 0;
            long began = System.nanoTime();
            for (; System.nanoTime() - began < load.nanos; bytes += VALUE.length) {
                writer.send(null, VALUE);
            }
            writer.flush();
            return bytes + " " + (System.nanoTime() - began) / 1e9;
        }
    }

    /** Writes so many small records to each partition. Has no figures. */
    private static String fill(long recordsEach, Load load) {
        try (Writer writer = new Writer(load.settings(), load.topic)) {
            // A new writer has written the first.
            for (long written = 1; written < recordsEach; written++) {
                writer.sendToEach();
            }
            writer.flush();
            return "";
        }
    }

    /** Reads from the beginning, and again when it reaches the end. Returns the bytes and the seconds. */
    private static String read(Load load) {
        try (KafkaConsumer<byte[], byte[]> consumer = new KafkaConsumer<>(load.settings())) {
            List<TopicPartition> partitions =
                consumer.partitionsFor(load.topic).stream().map(one -> new TopicPartition(load.topic, one.partition())).toList();
            consumer.assign(partitions);
            Map<TopicPartition, Long> ends = consumer.endOffsets(partitions);
            // Opens the connection.
            partitions.forEach(consumer::position);
            long bytes = 0;
            long began = System.nanoTime();
            while (System.nanoTime() - began < load.nanos) {
                for (ConsumerRecord<byte[], byte[]> record : consumer.poll(PATIENCE)) {
                    bytes += record.value().length;
                }
                // A fetch of only finished partitions would wait for new records.
                partitions.stream().filter(one -> consumer.position(one) == ends.get(one)).forEach(one -> consumer.seek(one, 0));
            }
            return bytes + " " + (System.nanoTime() - began) / 1e9;
        }
    }
}
