import java.time.Duration;
import java.util.Arrays;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** The Java reader of histories.py. Arguments: CLIENT BROKERS TOPIC... */
public class Reader {
    public static void main(String[] args) {
        Map<String, Object> settings = Map.of("bootstrap.servers", args[1], "auto.offset.reset", "earliest", "isolation.level", "read_committed");
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new ByteArrayDeserializer());
        consumer.assign(Arrays.stream(args).skip(2).map(topic -> new TopicPartition(topic, 0)).toList());
        while (true) {
            consumer.poll(Duration.ofSeconds(1)).forEach(r -> System.out.println(r.offset() + " " + r.key()));
        }
    }
}
