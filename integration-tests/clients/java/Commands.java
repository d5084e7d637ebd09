import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.Future;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.TopicPartition;

/**
 * Commands BOOTSTRAP CLIENT_ID TOPIC: runs the commands on its input, and ends with it. The topic has three partitions, and its name is
 * also the group id and the transactional id. A member of the group prints {@code record PARTITION OFFSET NUMBER} for each committed record.
 * Each command is answered by a line with {@code done} and its result. The other clients have programs with the same commands.
 *
 * <ul>
 *   <li>{@code write N}: an idempotent producer writes the 20 numbers from N on to each partition, padded to 1,000 bytes.
 *   <li>{@code commit N}, {@code abort N}: the same in a transaction.
 *   <li>{@code seek OFFSET}: the offset of the first record that a new consumer gets there in partition 0, or after a reset to the start.
 *   <li>{@code offsets}: the start and the end of partition 0.
 *   <li>{@code delete OFFSET}: deletes the records before it in partition 0.
 *   <li>{@code producers}: the number of producers of partition 0.
 * </ul>
 */
public final class Commands {
    private static final Duration POLL = Duration.ofSeconds(60);

    private final String[] arguments;
    private final TopicPartition first;
    private final KafkaProducer<byte[], byte[]> idempotent;
    private final KafkaProducer<byte[], byte[]> transactional;
    private final Admin admin;

    private Commands(String[] arguments) {
        this.arguments = arguments;
        first = new TopicPartition(arguments[2], 0);
        idempotent = new KafkaProducer<>(settings());
        transactional = new KafkaProducer<>(settings("transactional.id=" + first.topic()));
        transactional.initTransactions();
        admin = Admin.create(settings());
    }

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        Commands commands = new Commands(arguments);
        new Thread(commands::consume).start();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split(" ");
            System.out.println("done " + commands.run(words[0], words.length > 1 ? Long.parseLong(words[1]) : 0));
        }
        Runtime.getRuntime().halt(0);
    }

    private Properties settings(String... pairs) {
        Properties settings = Settings.of(pairs, 0);
        settings.putAll(Map.of("bootstrap.servers", arguments[0], "client.id", arguments[1]));
        // A producer that is idle when its entry changes learns of that only with the next metadata.
        settings.put("metadata.max.age.ms", 10_000);
        return settings;
    }

    private void consume() {
        KafkaConsumer<byte[], byte[]> consumer = new KafkaConsumer<>(settings("group.id=" + first.topic(), "isolation.level=read_committed"));
        consumer.subscribe(List.of(first.topic()));
        while (true) {
            for (ConsumerRecord<byte[], byte[]> record : consumer.poll(POLL)) {
                String number = new String(record.value(), StandardCharsets.UTF_8).strip();
                System.out.println("record " + record.partition() + " " + record.offset() + " " + number);
            }
        }
    }

    private Object run(String command, long number) throws Exception {
        switch (command) {
            case "write" -> write(idempotent, number);
            case "commit", "abort" -> {
                transactional.beginTransaction();
                write(transactional, number);
                if (command.equals("commit")) {
                    transactional.commitTransaction();
                } else {
                    transactional.abortTransaction();
                }
            }
            case "delete" -> admin.deleteRecords(Map.of(first, RecordsToDelete.beforeOffset(number))).all().get();
            case "seek" -> {
                try (KafkaConsumer<byte[], byte[]> consumer = new KafkaConsumer<>(settings())) {
                    consumer.assign(List.of(first));
                    consumer.seek(first, number);
                    return consumer.poll(POLL).iterator().next().offset();
                }
            }
            case "offsets" -> {
                return offset(OffsetSpec.earliest()) + " " + offset(OffsetSpec.latest());
            }
            case "producers" -> {
                return admin.describeProducers(List.of(first)).partitionResult(first).get().activeProducers().size();
            }
            default -> throw new IllegalArgumentException(command);
        }
        return "";
    }

    private long offset(OffsetSpec which) throws Exception {
        return admin.listOffsets(Map.of(first, which)).partitionResult(first).get().offset();
    }

    private void write(KafkaProducer<byte[], byte[]> producer, long from) throws Exception {
        List<Future<RecordMetadata>> sent = new ArrayList<>();
        for (long number = from; number < from + 20; number++) {
            byte[] value = "%-1000d".formatted(number).getBytes(StandardCharsets.UTF_8);
            for (int partition = 0; partition < 3; partition++) {
                sent.add(producer.send(new ProducerRecord<>(first.topic(), partition, null, value)));
            }
        }
        for (Future<RecordMetadata> future : sent) {
            future.get();
        }
    }
}
