import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.LongAdder;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.config.ConfigResource;

/** The share consumers of {@link Loads}: a new group works on the records that a topic has. */
final class Queue {
    private static final Duration PATIENCE = Duration.ofSeconds(20);

    private final Loads.Load load;
    private final String group = "queue-" + System.nanoTime();
    private final long recordsEach;
    private final CountDownLatch joining;
    private final LongAdder acknowledged = new LongAdder();
    /** Set when a partition is finished, after which some members would be idle. */
    private final AtomicBoolean isDrained = new AtomicBoolean();

    private Queue(Loads.Load load, int members, long recordsEach) {
        this.load = load;
        this.recordsEach = recordsEach;
        joining = new CountDownLatch(members);
    }

    /** Records a second whose acknowledgement the broker has confirmed, of all members together. */
    static double rate(int members, long recordsEach, Loads.Load load) throws Exception {
        Queue queue = new Queue(load, members, recordsEach);
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", load.bootstrap()))) {
            AlterConfigOp earliest = new AlterConfigOp(new ConfigEntry("share.auto.offset.reset", "earliest"), AlterConfigOp.OpType.SET);
            admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, queue.group), List.of(earliest))).all().get();
        }
        List<Double> seconds = Commits.together(IntStream.range(0, members).mapToObj(number -> (Callable<Double>) queue::work).toList());
        return queue.acknowledged.sum() / seconds.stream().max(Double::compare).orElseThrow();
    }

    /** Returns the seconds from when all members had joined until this one's last acknowledgement. */
    private double work() throws InterruptedException {
        String[] pairs = {"bootstrap.servers=" + load.bootstrap(), "group.id=" + group};
        try (KafkaShareConsumer<byte[], byte[]> consumer = new KafkaShareConsumer<>(Settings.forShareGroup(pairs))) {
            consumer.subscribe(List.of(load.topic()));
            boolean hasRecords = !consumer.poll(PATIENCE).isEmpty();
            // Locks that it kept while it waits could fill a partition's window, and leave a later member without records.
            consumer.commitSync();
            joining.countDown();
            if (!hasRecords) {
                throw new IllegalStateException("no record within " + PATIENCE);
            }
            joining.await();
            consumer.setAcknowledgementCommitCallback((offsets, error) -> {
                if (error == null) {
                    offsets.values().forEach(some -> acknowledged.add(some.size()));
                }
            });
            long began = System.nanoTime();
            while (System.nanoTime() - began < load.nanos() && !isDrained.get()) {
                // Each poll accepts the records of the last one.
                consumer.poll(Duration.ofMillis(50)).forEach(record -> {
                    if (record.offset() == recordsEach - 1) {
                        isDrained.set(true);
                    }
                });
            }
            consumer.commitSync();
            return (System.nanoTime() - began) / 1e9;
        }
    }
}
