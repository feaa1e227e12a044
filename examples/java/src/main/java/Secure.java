import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

public class Secure {
    public static void main(String[] args) throws Exception {
        var login = "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"%s\" password=\"%s\";";
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", System.getenv().getOrDefault("BROKERS", "127.0.0.1:9092"),
            "security.protocol", "SASL_SSL",
            "ssl.truststore.type", "PEM",
            "ssl.truststore.location", System.getenv("KAFKA_CA"),
            "sasl.mechanism", "SCRAM-SHA-512",
            "sasl.jaas.config", login.formatted(System.getenv("KAFKA_USER"), System.getenv("KAFKA_PASSWORD")));
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            var ack = producer.send(new ProducerRecord<>("orders", "{\"id\": 2}")).get();
            System.out.println("produced at offset " + ack.offset());
        }
    }
}
