// The client of kafka.py.

import java.time.Duration;
import java.util.*;
import java.util.function.Consumer;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.acl.*;
import org.apache.kafka.common.resource.*;
import org.apache.kafka.common.serialization.*;

final class KafkaDriver extends Driver {
    final Map<String, Object> config = Map.of(
        "bootstrap.servers", "127.0.0.1:9091,127.0.0.1:9092,127.0.0.1:9093", "auto.offset.reset", "earliest");
    final Admin admin = Admin.create(config);
    final Producer<String, String> producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());

    void write(String item) throws Exception {
        admin.createTopics(List.of(new NewTopic(item, 1, (short) 2))).all().get();
        producer.send(new ProducerRecord<>(item, item)).get();
        var entry = new AccessControlEntry("User:reader", "*", AclOperation.READ, AclPermissionType.ALLOW);
        admin.createAcls(List.of(new AclBinding(new ResourcePattern(ResourceType.TOPIC, item, PatternType.LITERAL), entry))).all().get();
    }

    void read(Consumer<String> intact) throws Exception {
        Set<TopicPartition> unread = new HashSet<>();
        admin.describeAcls(AclBindingFilter.ANY).values().get().forEach(acl -> unread.add(new TopicPartition(acl.pattern().name(), 0)));
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.assign(unread);
            for (int polls = 0; polls < 30 && !unread.isEmpty(); polls++) {
                var records = consumer.poll(Duration.ofSeconds(1));
                records.forEach(record -> intact.accept(record.value()));
                unread.removeAll(records.partitions());
            }
        }
    }

    Object command(String controller) throws Exception {
        return admin.describeCluster().controller().get().id();
    }
}
