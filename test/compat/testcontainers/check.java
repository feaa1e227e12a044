import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** A broker by each of Testcontainers' containers. */
class Check {
    public static void main(String[] args) throws Exception {
        DockerImageName image = DockerImageName.parse(System.getenv("IMAGE"));
        try (KafkaContainer c = new KafkaContainer(image.asCompatibleSubstituteFor("apache/kafka"))) {
            c.start();
            use(c.getBootstrapServers());
        }
        try (ConfluentKafkaContainer c = new ConfluentKafkaContainer(image.asCompatibleSubstituteFor("confluentinc/cp-kafka"))) {
            c.start();
            use(c.getBootstrapServers());
        }
        System.out.println("java: KafkaContainer, ConfluentKafkaContainer");
    }

    static void use(String brokers) throws Exception {
        try (var p = new KafkaProducer<>(Map.of("bootstrap.servers", brokers), new StringSerializer(), new StringSerializer())) {
            p.send(new ProducerRecord<>("greetings", "hello")).get();
        }
        Map<String, Object> reader = Map.of("bootstrap.servers", brokers, "group.id", "readers", "auto.offset.reset", "earliest");
        try (var c = new KafkaConsumer<>(reader, new StringDeserializer(), new StringDeserializer())) {
            c.subscribe(List.of("greetings"));
            for (int i = 0; i < 30; i++) {
                for (var record : c.poll(Duration.ofSeconds(1))) {
                    if (!record.value().equals("hello")) {
                        throw new AssertionError(record);
                    }
                    return;
                }
            }
            throw new AssertionError("no record");
        }
    }
}
