import com.fasterxml.jackson.databind.ObjectMapper;
import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.serialization.*;
import org.junit.jupiter.api.*;

class OrdersTest {
    static Process tidewater;
    static String brokers;

    @BeforeAll
    static void start() throws Exception {
        tidewater = new ProcessBuilder("tidewater", "dev", "--temporary", "--format", "json")
            .redirectError(ProcessBuilder.Redirect.INHERIT).start();
        var line = tidewater.inputReader().readLine(); // it comes when all is ready
        brokers = new ObjectMapper().readTree(line).get("brokers").asText();
    }

    @AfterAll
    static void stop() throws Exception {
        tidewater.destroy();
        tidewater.waitFor();
    }

    @Test
    void orderArrives() throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", brokers, "group.id", "test", "auto.offset.reset", "earliest");
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
             var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            producer.send(new ProducerRecord<>("orders", "hello")).get();
            consumer.subscribe(List.of("orders"));
            Assertions.assertEquals("hello", consumer.poll(Duration.ofMinutes(1)).iterator().next().value());
        }
    }
}
