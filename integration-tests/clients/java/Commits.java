import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;

/** The transactions of {@link Loads}. */
final class Commits {
    private static final int PARTITIONS_EACH = 2;
    private static final byte[] VALUE = new byte[1024];
    private static final Duration PATIENCE = Duration.ofSeconds(60);
    /** Daemons, so that a failure ends the process. */
    private static final ExecutorService THREADS = Executors.newCachedThreadPool(task -> {
        Thread thread = new Thread(task);
        thread.setDaemon(true);
        return thread;
    });

    /** A producer that always writes to the same partitions. */
    private record Writer(KafkaProducer<byte[], byte[]> producer, List<TopicPartition> partitions) {
        static Writer start(Loads.Load load, int number) {
            String[] settings = {"bootstrap.servers=" + load.bootstrap(), "transactional.id=" + load.topic() + "-" + number};
            KafkaProducer<byte[], byte[]> producer = new KafkaProducer<>(Settings.of(settings, 0));
            producer.initTransactions();
            int count = producer.partitionsFor(load.topic()).size();
            IntStream indexes = IntStream.range(0, PARTITIONS_EACH).map(i -> (number * PARTITIONS_EACH + i) % count);
            return new Writer(producer, indexes.mapToObj(index -> new TopicPartition(load.topic(), index)).toList());
        }

        void begin() {
            producer.beginTransaction();
            partitions.forEach(to -> producer.send(new ProducerRecord<>(to.topic(), to.partition(), null, VALUE)));
        }

        void transact() {
            begin();
            producer.commitTransaction();
        }
    }

    private Commits() {}

    /** Commits a second of all producers together. */
    static double rate(int producers, Loads.Load load) throws Exception {
        List<Writer> writers = together(IntStream.range(0, producers).mapToObj(number -> (Callable<Writer>) () -> {
            Writer writer = Writer.start(load, number);
            // The first transaction opens the connections.
            writer.transact();
            return writer;
        }).toList());
        long began = System.nanoTime();
        List<Integer> commits = together(writers.stream().map(writer -> (Callable<Integer>) () -> {
            int count = 0;
            for (; System.nanoTime() - began < load.nanos(); count++) {
                writer.transact();
            }
            return count;
        }).toList());
        double seconds = (System.nanoTime() - began) / 1e9;
        writers.forEach(writer -> writer.producer.close());
        return commits.stream().mapToInt(Integer::intValue).sum() / seconds;
    }

    /** Median milliseconds from the call of commit until a consumer has all of the transaction. */
    static double delay(Loads.Load load) throws Exception {
        Writer writer = Writer.start(load, 0);
        String[] settings = {"bootstrap.servers=" + load.bootstrap(), "isolation.level=read_committed"};
        KafkaConsumer<byte[], byte[]> consumer = new KafkaConsumer<>(Settings.of(settings, 0));
        consumer.assign(writer.partitions);
        consumer.seekToEnd(writer.partitions);
        // Seeking is lazy.
        writer.partitions.forEach(consumer::position);
        List<Long> delays = new ArrayList<>();
        for (long began = System.nanoTime(); System.nanoTime() - began < load.nanos(); ) {
            Future<Long> received = THREADS.submit(() -> receive(consumer));
            writer.begin();
            writer.producer.flush();
            long called = System.nanoTime();
            writer.producer.commitTransaction();
            long delay = received.get() - called;
            if (delay < 0) {
                throw new IllegalStateException("a transaction was read before its commit");
            }
            delays.add(delay);
        }
        consumer.close();
        writer.producer.close();
        delays.sort(null);
        return delays.get(delays.size() / 2) / 1e6;
    }

    /** Returns the time at which the last record of one transaction came. */
    private static long receive(KafkaConsumer<byte[], byte[]> consumer) {
        long began = System.nanoTime();
        for (int count = 0; count < PARTITIONS_EACH; count += consumer.poll(Duration.ofSeconds(1)).count()) {
            if (System.nanoTime() - began > PATIENCE.toNanos()) {
                throw new IllegalStateException("a transaction was not read within " + PATIENCE);
            }
        }
        return System.nanoTime();
    }

    static <T> List<T> together(List<Callable<T>> tasks) throws Exception {
        List<T> results = new ArrayList<>();
        for (Future<T> result : THREADS.invokeAll(tasks)) {
            results.add(result.get());
        }
        return results;
    }
}
