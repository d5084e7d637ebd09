import static org.junit.jupiter.api.Assertions.assertEquals;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.jupiter.api.Test;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

class OrdersTest {
    static final DockerImageName IMAGE = DockerImageName.parse("ottla-kafka").asCompatibleSubstituteFor("apache/kafka");

    @Test
    void anOrderArrives() throws Exception {
        try (var kafka = new KafkaContainer(IMAGE)) {
            kafka.start();
            Map<String, Object> writing = Map.of("bootstrap.servers", kafka.getBootstrapServers());
            try (var producer = new KafkaProducer<>(writing, new StringSerializer(), new StringSerializer())) {
                producer.send(new ProducerRecord<>("orders", "one coffee")).get();
            }
            Map<String, Object> reading = Map.of(
                "bootstrap.servers", kafka.getBootstrapServers(), "group.id", "kitchen", "auto.offset.reset", "earliest");
            try (var consumer = new KafkaConsumer<>(reading, new StringDeserializer(), new StringDeserializer())) {
                consumer.subscribe(List.of("orders"));
                assertEquals("one coffee", consumer.poll(Duration.ofSeconds(30)).iterator().next().value());
            }
        }
    }
}
