import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.stream.IntStream;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;

/** The transactions of {@link Loads}. */
final class Commits {
    private static final int PARTITIONS_EACH = 2;
    private static final byte[] VALUE = new byte[1024];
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

        void transact() {
            producer.beginTransaction();
            partitions.forEach(to -> producer.send(new ProducerRecord<>(to.topic(), to.partition(), null, VALUE)));
            // Otherwise the client may send the commit before the records if its sender thread is preempted, which brokers refuse.
            producer.flush();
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

    static <T> List<T> together(List<Callable<T>> tasks) throws Exception {
        List<T> results = new ArrayList<>();
        for (Future<T> result : THREADS.invokeAll(tasks)) {
            results.add(result.get());
        }
        return results;
    }
}
