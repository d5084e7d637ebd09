import java.time.Duration;
import java.util.List;
import org.apache.kafka.clients.consumer.CloseOptions;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;

/**
 * Copy BOOTSTRAP INPUT OUTPUT: two members of a group with the consumer protocol copy records in transactions, each to the partition
 * with the same number. One of them keeps leaving and joining, so that partitions move all the time. Ends with its input.
 */
public final class Copy {
    private static final Duration CLOSE_MAX = Duration.ofSeconds(2);

    private Copy() {}

    public static void main(String[] arguments) {
        Input.haltAtEnd();
        new Thread(() -> keepCopying(arguments, "restless", 10)).start();
        keepCopying(arguments, "steady", Integer.MAX_VALUE);
    }

    /** A new producer fences the last one, and a new consumer begins at the committed offsets. */
    private static void keepCopying(String[] arguments, String name, int commits) {
        String bootstrap = "bootstrap.servers=" + arguments[0];
        String[] writing = {bootstrap, "transactional.id=" + name, "max.block.ms=15000"};
        String[] reading = {bootstrap, "group.id=copy", "group.protocol=consumer", "enable.auto.commit=false", "fetch.max.wait.ms=100"};
        while (true) {
            KafkaProducer<byte[], byte[]> producer = new KafkaProducer<>(Settings.of(writing, 0));
            KafkaConsumer<byte[], byte[]> consumer = new KafkaConsumer<>(Settings.of(reading, 0));
            try {
                producer.initTransactions();
                consumer.subscribe(List.of(arguments[1]));
                for (int done = 0; done < commits; done++) {
                    write(consumer, producer, arguments[2]);
                    producer.commitTransaction();
                }
                // It stays open while the member leaves: the next owner has to wait for its abort, and copy its records again.
                write(consumer, producer, arguments[2]);
            } catch (KafkaException | IllegalStateException error) {
                System.err.println(name + " starts again: " + error);
            }
            try {
                consumer.close(CloseOptions.timeout(CLOSE_MAX));
            } catch (KafkaException error) {
                System.err.println(name + " could not leave: " + error);
            }
            producer.close(Duration.ZERO);
        }
    }

    /** Begins a transaction, and writes the next records and their offsets. */
    private static void write(KafkaConsumer<byte[], byte[]> consumer, KafkaProducer<byte[], byte[]> producer, String output) {
        ConsumerRecords<byte[], byte[]> records = ConsumerRecords.empty();
        while (records.isEmpty()) {
            records = consumer.poll(Duration.ofSeconds(1));
        }
        producer.beginTransaction();
        records.forEach(record -> producer.send(new ProducerRecord<>(output, record.partition(), record.key(), record.value())));
        producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
        producer.flush();
    }
}
