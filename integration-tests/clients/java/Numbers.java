import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.IntStream;
import java.util.stream.LongStream;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.cli.ConnectDistributed;
import org.apache.kafka.connect.connector.Task;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.runtime.Herder;
import org.apache.kafka.connect.runtime.RestartRequest;
import org.apache.kafka.connect.runtime.rest.entities.ConnectorInfo;
import org.apache.kafka.connect.source.ExactlyOnceSupport;
import org.apache.kafka.connect.source.SourceConnector;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.source.SourceTask;
import org.apache.kafka.connect.util.FutureCallback;

/**
 * A worker of Kafka Connect with exactly-once sources. Arguments: BOOTSTRAP OUTPUT PARTITIONS. One task for each partition writes 0, 1, 2 and
 * so on. Each line of the input restarts the tasks, which go on from their stored offsets. Ends with its input.
 */
public final class Numbers extends SourceConnector {
    private Map<String, String> settings;

    public static void main(String[] arguments) throws Exception {
        Map<String, String> worker = new HashMap<>();
        worker.put("bootstrap.servers", arguments[0]);
        worker.put("group.id", "numbers");
        worker.put("listeners", "http://127.0.0.1:0");
        worker.put("rest.advertised.host.name", "127.0.0.1");
        worker.put("key.converter", "org.apache.kafka.connect.storage.StringConverter");
        worker.put("value.converter", "org.apache.kafka.connect.storage.StringConverter");
        // Scanning all jars for plugins can take minutes on a busy machine. This connector is listed in META-INF/services instead.
        worker.put("plugin.discovery", "service_load");
        worker.put("scheduled.rebalance.max.delay.ms", "0");
        worker.put("exactly.once.source.support", "enabled");
        worker.put("offset.storage.partitions", "2");
        worker.put("status.storage.partitions", "1");
        for (String store : List.of("config", "offset", "status")) {
            worker.put(store + ".storage.topic", "numbers-" + store);
        }
        Herder herder = new ConnectDistributed().startConnect(worker).herder();
        FutureCallback<Herder.Created<ConnectorInfo>> created = new FutureCallback<>();
        herder.putConnectorConfig("numbers", Map.of("name", "numbers", "connector.class", "Numbers", "exactly.once.support", "required",
            "topic", arguments[1], "tasks.max", arguments[2]), false, created);
        created.get();
        while (System.in.read() >= 0) {
            herder.restartConnectorAndTasks(new RestartRequest("numbers", false, true), new FutureCallback<>());
        }
        Runtime.getRuntime().halt(0);
    }

    @Override
    public String version() {
        return "1";
    }

    @Override
    public void start(Map<String, String> settings) {
        this.settings = settings;
    }

    @Override
    public void stop() {}

    @Override
    public ConfigDef config() {
        return new ConfigDef();
    }

    @Override
    public Class<? extends Task> taskClass() {
        return Partition.class;
    }

    @Override
    public List<Map<String, String>> taskConfigs(int tasks) {
        return IntStream.range(0, tasks).mapToObj(index -> Map.of("topic", settings.get("topic"), "partition", "" + index)).toList();
    }

    @Override
    public ExactlyOnceSupport exactlyOnceSupport(Map<String, String> settings) {
        return ExactlyOnceSupport.SUPPORTED;
    }

    /** Writes five numbers in each transaction. */
    public static final class Partition extends SourceTask {
        private String topic;
        private int partition;
        private long next;

        @Override
        public String version() {
            return "1";
        }

        @Override
        public void start(Map<String, String> settings) {
            topic = settings.get("topic");
            partition = Integer.parseInt(settings.get("partition"));
            Map<String, Object> stored = context.offsetStorageReader().offset(Map.of("partition", partition));
            next = stored == null ? 0 : ((Number) stored.get("last")).longValue() + 1;
        }

        @Override
        public void stop() {}

        @Override
        public List<SourceRecord> poll() throws InterruptedException {
            Thread.sleep(100);
            next += 5;
            return LongStream.range(next - 5, next).mapToObj(number -> new SourceRecord(
                Map.of("partition", partition), Map.of("last", number), topic, partition, Schema.STRING_SCHEMA, "" + number)).toList();
        }
    }
}
