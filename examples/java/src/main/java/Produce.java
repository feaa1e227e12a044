import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

public class Produce {
    public static void main(String[] args) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", System.getenv().getOrDefault("BROKERS", "127.0.0.1:9092"));
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            var ack = producer.send(new ProducerRecord<>("orders", "ada", "{\"id\": 1, \"amount\": 45.5}")).get();
            System.out.println("produced at offset " + ack.offset());
        }
    }
}
