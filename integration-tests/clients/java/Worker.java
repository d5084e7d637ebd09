import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.StringJoiner;
import java.util.stream.Collectors;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;

/**
 * Worker BOOTSTRAP GROUP TOPIC CLIENT_ID: one member of a share group. It releases or rejects records with the value `release` or `reject`,
 * and releases every tenth of the others once before it accepts it. Ends with its input.
 *
 * <p>Each poll gets a line of JSON: `got_at` and `at`, the machine's monotonic clock in seconds after the poll and after the commit, and
 * `records`, each as [partition, offset, delivery count, decision, whether the broker has confirmed the decision].
 */
public final class Worker {
    private Worker() {}

    public static void main(String[] arguments) {
        String[] pairs = {
            "bootstrap.servers=" + arguments[0], "group.id=" + arguments[1], "share.acknowledgement.mode=explicit", "fetch.max.wait.ms=100",
            "client.id=" + arguments[3]
        };
        KafkaShareConsumer<byte[], byte[]> consumer = new KafkaShareConsumer<>(Settings.forShareGroup(pairs));
        Input.haltAtEnd();
        consumer.subscribe(List.of(arguments[2]));
        while (true) {
            ConsumerRecords<byte[], byte[]> records = consumer.poll(Duration.ofMillis(100));
            if (!records.isEmpty()) {
                work(consumer, records);
            }
        }
    }

    private static void work(KafkaShareConsumer<byte[], byte[]> consumer, ConsumerRecords<byte[], byte[]> records) {
        double gotAt = System.nanoTime() / 1e9;
        records.forEach(record -> consumer.acknowledge(record, AcknowledgeType.valueOf(decision(record).toUpperCase(Locale.ROOT))));
        Set<Integer> confirmed = consumer.commitSync(Duration.ofSeconds(10)).entrySet().stream()
            .filter(result -> result.getValue().isEmpty()).map(result -> result.getKey().partition()).collect(Collectors.toSet());
        StringJoiner deliveries = new StringJoiner(", ");
        for (ConsumerRecord<byte[], byte[]> record : records) {
            deliveries.add(String.format(Locale.ROOT, "[%d, %d, %d, \"%s\", %b]", record.partition(), record.offset(),
                record.deliveryCount().orElseThrow(), decision(record), confirmed.contains(record.partition())));
        }
        double at = System.nanoTime() / 1e9;
        System.out.println(String.format(Locale.ROOT, "{\"got_at\": %.6f, \"at\": %.6f, \"records\": [%s]}", gotAt, at, deliveries));
    }

    private static String decision(ConsumerRecord<byte[], byte[]> record) {
        String value = new String(record.value(), StandardCharsets.UTF_8);
        if (value.equals("release") || value.equals("reject")) {
            return value;
        }
        return record.offset() % 10 == 7 && record.deliveryCount().orElseThrow() == 1 ? "release" : "accept";
    }
}
