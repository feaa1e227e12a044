import com.fasterxml.jackson.databind.*;
import java.io.*;
import java.net.URI;
import java.net.http.*;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.*;
import org.apache.avro.Schema;
import org.apache.avro.generic.*;
import org.apache.avro.message.*;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.serialization.*;

public class WithSchema {
    static final Schema PAYMENT = new Schema.Parser().parse("""
        {"type": "record", "name": "Payment", "fields": [{"name": "amount", "type": "double"}]}""");

    public static void main(String[] args) throws Exception {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", System.getenv().getOrDefault("BROKERS", "127.0.0.1:9092"),
            "group.id", "payments",
            "auto.offset.reset", "earliest");
        int id = registry("/subjects/payments-value/versions", Map.of("schema", PAYMENT.toString())).get("id").asInt();

        // A value has a zero byte, the id of its schema, and the Avro data.
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new ByteArraySerializer())) {
            var payment = new GenericRecordBuilder(PAYMENT).set("amount", 45.5).build();
            var data = new RawMessageEncoder<>(GenericData.get(), PAYMENT).encode(payment);
            var value = ByteBuffer.allocate(5 + data.remaining()).put((byte) 0).putInt(id).put(data);
            producer.send(new ProducerRecord<>("payments", value.array())).get();
        }
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(List.of("payments"));
            var value = ByteBuffer.wrap(consumer.poll(Duration.ofMinutes(1)).iterator().next().value()).position(1);
            var written = new Schema.Parser().parse(registry("/schemas/ids/" + value.getInt(), null).get("schema").asText());
            var payment = new RawMessageDecoder<GenericRecord>(GenericData.get(), written, PAYMENT).decode(value);
            System.out.println("decoded amount " + payment.get("amount"));
        }
    }

    static JsonNode registry(String path, Object body) throws Exception {
        var json = new ObjectMapper();
        var url = System.getenv().getOrDefault("REGISTRY", "http://127.0.0.1:8081") + path;
        var request = HttpRequest.newBuilder(URI.create(url)).header("Content-Type", "application/json");
        if (body != null) {
            request.POST(HttpRequest.BodyPublishers.ofString(json.writeValueAsString(body)));
        }
        var response = HttpClient.newHttpClient().send(request.build(), HttpResponse.BodyHandlers.ofString());
        if (response.statusCode() != 200) {
            throw new IOException(response.body());
        }
        return json.readTree(response.body());
    }
}
