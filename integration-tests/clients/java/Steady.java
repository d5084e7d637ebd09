import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.LongStream;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;

/**
 * Records at a steady rate from a producer to a consumer, over all partitions in turn. A record's time counts from when it was due, so
 * that a producer which is held up does not hide the wait.
 */
final class Steady {
    /** At a higher rate, consecutive records share a partition. With a batch for each, the client would be the limit. */
    private static final long BATCHES_PER_S_MAX = 3_000;
    private static final int RECORD_BYTES = 1024;
    private static final long PATIENCE_S = 120;
    private static final Executor OWN_THREAD = work -> {
        Thread thread = new Thread(work);
        thread.setDaemon(true);
        thread.start();
    };

    /** Records per second. Those of the first second wait for connections and a producer id, and do not count. */
    private final long rate;
    private final CompletableFuture<Void> settled = new CompletableFuture<>();
    private final CompletableFuture<Long> sent;
    private final CompletableFuture<long[]> times;
    private volatile boolean isEnding;

    /** Returns when the records begin to count. */
    Steady(long rate, Loads.Load load) throws Exception {
        this.rate = rate;
        KafkaConsumer<byte[], byte[]> consumer = new KafkaConsumer<>(load.settings());
        List<TopicPartition> partitions =
            consumer.partitionsFor(load.topic()).stream().map(one -> new TopicPartition(load.topic(), one.partition())).toList();
        consumer.assign(partitions);
        consumer.seekToEnd(partitions);
        partitions.forEach(consumer::position);
        sent = CompletableFuture.supplyAsync(() -> produce(load, partitions.size()), OWN_THREAD);
        times = CompletableFuture.supplyAsync(() -> consume(consumer), OWN_THREAD);
        CompletableFuture.anyOf(settled, times).get(PATIENCE_S, TimeUnit.SECONDS);
    }

    /** Waits for every record. Returns the median, the 99th percentile and the maximum of their milliseconds. */
    String end() throws Exception {
        isEnding = true;
        long[] sorted = times.get(PATIENCE_S, TimeUnit.SECONDS);
        return sorted[sorted.length / 2] / 1e6 + " " + sorted[sorted.length * 99 / 100] / 1e6 + " " + sorted[sorted.length - 1] / 1e6;
    }

    /** Returns how many records it has sent. */
    private long produce(Loads.Load load, int partitions) {
        Properties settings = load.settings();
        // At a low rate, the default of 5 ms would be most of what is measured.
        settings.put("linger.ms", rate < 10_000 ? "1" : "5");
        try (KafkaProducer<byte[], byte[]> producer = new KafkaProducer<>(settings)) {
            producer.partitionsFor(load.topic());
            long batchRecords = Math.max(1, rate / BATCHES_PER_S_MAX);
            long count = 0;
            for (long began = System.nanoTime(); !isEnding; count++) {
                long due = began + TimeUnit.SECONDS.toNanos(count - count % batchRecords) / rate;
                while (System.nanoTime() - due < 0) {
                    LockSupport.parkNanos(due - System.nanoTime());
                }
                byte[] value = ByteBuffer.allocate(RECORD_BYTES).putLong(count).putLong(due).array();
                producer.send(new ProducerRecord<>(load.topic(), (int) (count / batchRecords % partitions), null, value));
            }
            return count;
        }
    }

    /** Returns the nanoseconds of the records that count, in ascending order. */
    private long[] consume(KafkaConsumer<byte[], byte[]> consumer) {
        LongStream.Builder nanos = LongStream.builder();
        try (consumer) {
            for (long seen = 0; seen < sent.getNow(Long.MAX_VALUE); ) {
                for (ConsumerRecord<byte[], byte[]> record : consumer.poll(Duration.ofMillis(100))) {
                    ByteBuffer value = ByteBuffer.wrap(record.value());
                    if (value.getLong() >= rate) {
                        nanos.add(System.nanoTime() - value.getLong());
                        settled.complete(null);
                    }
                    seen++;
                }
            }
        }
        return nanos.build().sorted().toArray();
    }
}
