import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.CountDownLatch;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.LongDeserializer;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.state.Stores;

/**
 * Counts flights by carrier with Kafka Streams, exactly once, and says each new count. Whatever is killed on the way, who reads
 * committed records sees each carrier's counts as 1, 2, 3 … without a gap and without a repetition.
 *
 * <p>Usage: count PROTOCOL BROKER STATE, which goes on until it is stopped; or check PROTOCOL BROKER N, which reads N counts
 * and checks them. The group's protocol is classic, where its members share out the work, or streams, where the broker does.
 */
public class Streams {
  static final String SOURCE = "flights_java";
  static final String COUNTS = "flights_by_carrier_"; // and the protocol
  static final Pattern CARRIER = Pattern.compile("\"carrier\":\\s*\"([^\"]+)\"");

  public static void main(String[] args) throws Exception {
    switch (args[0]) {
      case "count" -> count(args[1], args[2], Path.of(args[3]));
      case "check" -> check(COUNTS + args[1], args[2], Long.parseLong(args[3]));
      default -> throw new IllegalArgumentException(args[0]);
    }
  }

  static void count(String protocol, String broker, Path state) throws InterruptedException {
    Properties config = new Properties();
    config.putAll(Map.of(
        StreamsConfig.APPLICATION_ID_CONFIG, "e2e-" + protocol,
        StreamsConfig.GROUP_PROTOCOL_CONFIG, protocol,
        StreamsConfig.BOOTSTRAP_SERVERS_CONFIG, broker,
        StreamsConfig.STATE_DIR_CONFIG, state.toString(),
        StreamsConfig.PROCESSING_GUARANTEE_CONFIG, StreamsConfig.EXACTLY_ONCE_V2,
        StreamsConfig.COMMIT_INTERVAL_MS_CONFIG, 200,
        StreamsConfig.STATESTORE_CACHE_MAX_BYTES_CONFIG, 0)); // every count is said
    if (protocol.equals("classic")) config.put(StreamsConfig.consumerPrefix(ConsumerConfig.SESSION_TIMEOUT_MS_CONFIG), 6000);
    var builder = new StreamsBuilder();
    builder.stream(SOURCE, Consumed.with(Serdes.String(), Serdes.String()))
        .groupBy((key, flight) -> carrier(flight), Grouped.with(Serdes.String(), Serdes.String()))
        .count(Materialized.<String, Long>as(Stores.inMemoryKeyValueStore("counts")).withKeySerde(Serdes.String()).withValueSerde(Serdes.Long()))
        .toStream()
        .to(COUNTS + protocol, Produced.with(Serdes.String(), Serdes.Long()));
    var ended = new CountDownLatch(1);
    var streams = new KafkaStreams(builder.build(), config);
    streams.setUncaughtExceptionHandler(e -> {
      e.printStackTrace();
      return StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
    });
    streams.setStateListener((now, before) -> {
      if (now == KafkaStreams.State.ERROR) ended.countDown();
    });
    Runtime.getRuntime().addShutdownHook(new Thread(() -> streams.close(Duration.ofSeconds(20))));
    streams.start();
    ended.await();
    System.exit(1);
  }

  static String carrier(String flight) {
    Matcher m = CARRIER.matcher(flight);
    if (!m.find()) throw new IllegalArgumentException("no carrier in " + flight);
    return m.group(1);
  }

  static void check(String topic, String broker, long want) {
    Map<String, Object> config = Map.of(
        ConsumerConfig.BOOTSTRAP_SERVERS_CONFIG, broker,
        ConsumerConfig.ISOLATION_LEVEL_CONFIG, "read_committed",
        ConsumerConfig.AUTO_OFFSET_RESET_CONFIG, "earliest",
        ConsumerConfig.ENABLE_AUTO_COMMIT_CONFIG, false);
    long got = 0;
    long deadline = System.nanoTime() + Duration.ofSeconds(240).toNanos();
    Map<String, Long> counts = new HashMap<>();
    try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new LongDeserializer())) {
      List<TopicPartition> all = consumer.partitionsFor(topic).stream().map(p -> new TopicPartition(topic, p.partition())).toList();
      consumer.assign(all);
      consumer.seekToBeginning(all);
      while (got < want) {
        if (System.nanoTime() > deadline) throw new IllegalStateException(got + " of " + want + " counts after 240 s");
        for (ConsumerRecord<String, Long> r : consumer.poll(Duration.ofSeconds(1))) {
          long next = counts.getOrDefault(r.key(), 0L) + 1;
          if (r.value() != next) {
            throw new IllegalStateException("carrier " + r.key() + " has " + r.value() + " after " + (next - 1) + ", at " + r.partition() + ":" + r.offset());
          }
          counts.put(r.key(), next);
          got++;
        }
      }
    }
    System.out.println(got + " counts of " + counts.size() + " carriers, each exactly once");
  }
}
