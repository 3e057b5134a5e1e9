import java.time.Duration;
import java.util.*;
import java.util.concurrent.Future;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.acl.*;
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.resource.*;
import org.apache.kafka.common.serialization.*;

/** Manages, writes and reads topics with Kafka's own clients. The argument is the server's address. */
class KafkaTool extends Tool {
    private final Map<String, Object> config;

    KafkaTool(String address) {
        config = Map.of("bootstrap.servers", address, "enable.metrics.push", false, "max.poll.records", 10_000);
    }

    public static void main(String[] args) {
        new KafkaTool(args[0]).serve();
    }

    @Override
    void run(List<String> command, List<List<byte[]>> rows) throws Exception {
        switch (command.get(0)) {
            case "produce" -> produce(command.get(1), rows);
            case "read" -> read(command.get(1));
            default -> {
                try (Admin admin = Admin.create(config)) {
                    manage(admin, command);
                }
            }
        }
    }

    private void manage(Admin admin, List<String> command) throws Exception {
        switch (command.get(0)) {
            case "ready" -> await(() -> !admin.describeCluster().nodes().get().isEmpty());
            case "create-topic" -> {
                Map<String, String> configs = new HashMap<>();
                for (String pair : command.subList(3, command.size())) {
                    configs.put(pair.split("=", 2)[0], pair.split("=", 2)[1]);
                }
                int partitions = Integer.parseInt(command.get(2));
                admin.createTopics(List.of(new NewTopic(command.get(1), partitions, (short) 1).configs(configs))).all().get();
                awaitLeader(admin, command.get(1), partitions - 1);
            }
            case "delete-topic" -> {
                admin.deleteTopics(List.of(command.get(1))).all().get();
                await(() -> !admin.listTopics().names().get().contains(command.get(1)));
            }
            case "delete-records" -> {
                var partition = new TopicPartition(command.get(1), Integer.parseInt(command.get(2)));
                admin.deleteRecords(Map.of(partition, RecordsToDelete.beforeOffset(Long.parseLong(command.get(3))))).all().get();
            }
            case "add-partitions" -> {
                int partitions = Integer.parseInt(command.get(2));
                admin.createPartitions(Map.of(command.get(1), NewPartitions.increaseTo(partitions))).all().get();
                awaitLeader(admin, command.get(1), partitions - 1);
            }
            case "allow" -> {
                var operation = AclOperation.valueOf(command.get(3));
                var binding = new AclBinding(
                        new ResourcePattern(ResourceType.TOPIC, command.get(1), PatternType.LITERAL),
                        new AccessControlEntry("User:" + command.get(2), "*", operation, AclPermissionType.ALLOW));
                admin.createAcls(List.of(binding)).all().get();
                await(() -> !admin.describeAcls(binding.toFilter()).values().get().isEmpty());
            }
            default -> throw new IllegalArgumentException("unknown command");
        }
    }

    private void awaitLeader(Admin admin, String topic, int partition) throws Exception {
        await(() -> admin.describeTopics(List.of(topic)).allTopicNames().get().get(topic).partitions().size() > partition);
        admin.listOffsets(Map.of(new TopicPartition(topic, partition), OffsetSpec.latest())).all().get();
    }

    private void produce(String topic, List<List<byte[]>> rows) throws Exception {
        try (var producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer())) {
            List<Future<RecordMetadata>> results = new ArrayList<>();
            for (List<byte[]> row : rows) {
                var record = new ProducerRecord<>(topic, row.get(0), row.get(1));
                for (int i = 2; i < row.size(); i += 2) record.headers().add(text(row.get(i)), row.get(i + 1));
                results.add(producer.send(record));
            }
            for (var result : results) result.get();
        }
    }

    private void read(String topic) throws Exception {
        try (var consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            var partitions = consumer.partitionsFor(topic).stream().map(p -> new TopicPartition(topic, p.partition())).toList();
            consumer.assign(partitions);
            consumer.seekToBeginning(partitions);
            var ends = consumer.endOffsets(partitions);
            long deadline = System.currentTimeMillis() + TIMEOUT_MS;
            while (partitions.stream().anyMatch(partition -> consumer.position(partition) < ends.get(partition))) {
                if (System.currentTimeMillis() > deadline) throw new IllegalStateException("timed out");
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    var row = new ArrayList<>(
                            Arrays.asList(bytes(record.partition()), bytes(record.timestamp()), record.key(), record.value()));
                    for (Header header : record.headers()) Collections.addAll(row, bytes(header.key()), header.value());
                    writeRow(row);
                    deadline = System.currentTimeMillis() + TIMEOUT_MS;
                }
            }
        }
    }
}
