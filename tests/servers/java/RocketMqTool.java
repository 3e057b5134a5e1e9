import java.util.*;
import org.apache.rocketmq.client.consumer.DefaultMQPullConsumer;
import org.apache.rocketmq.client.producer.*;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.common.message.*;
import org.apache.rocketmq.remoting.protocol.subscription.SubscriptionGroupConfig;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;

/** Manages, writes and reads topics with RocketMQ's own clients. Arguments: the name server's and the broker's address. */
@SuppressWarnings("deprecation")
class RocketMqTool extends Tool {
    /** A group that every broker has. */
    private static final String GROUP = "TOOLS_CONSUMER";
    private static final int PULL_MESSAGES_MAX = 1000;

    private final String broker;
    private final DefaultMQAdminExt admin = new DefaultMQAdminExt(TIMEOUT_MS / 10);
    private final DefaultMQProducer producer = new DefaultMQProducer("test");
    private final DefaultMQPullConsumer consumer = new DefaultMQPullConsumer(GROUP);

    RocketMqTool(String nameServer, String broker) throws Exception {
        this.broker = broker;
        admin.setNamesrvAddr(nameServer);
        producer.setNamesrvAddr(nameServer);
        producer.setSendMsgTimeout((int) TIMEOUT_MS);
        consumer.setNamesrvAddr(nameServer);
        admin.start();
        producer.start();
        consumer.start();
    }

    public static void main(String[] args) throws Exception {
        // Logging must not reach the pipe while the clients are created.
        System.setOut(System.err);
        new RocketMqTool(args[0], args[1]).serve();
    }

    @Override
    void run(List<String> command, List<List<byte[]>> rows) throws Exception {
        switch (command.get(0)) {
            case "ready" -> await(() -> !admin.examineBrokerClusterInfo().getBrokerAddrTable().isEmpty());
            case "create-topic" -> {
                int queues = Integer.parseInt(command.get(2));
                TopicConfig topic = new TopicConfig(command.get(1), queues, queues);
                topic.setAttributes(new HashMap<>(Map.of("+message.type", command.get(3))));
                admin.createAndUpdateTopicConfig(broker, topic);
                await(() -> admin.examineTopicRouteInfo(command.get(1)) != null);
            }
            case "delete-topic" -> {
                admin.deleteTopicInBroker(Set.of(broker), command.get(1));
                admin.deleteTopicInNameServer(Set.of(admin.getNamesrvAddr()), command.get(1));
            }
            case "create-group" -> {
                SubscriptionGroupConfig group = new SubscriptionGroupConfig();
                group.setGroupName(command.get(1));
                group.setConsumeMessageOrderly(Boolean.parseBoolean(command.get(2)));
                admin.createAndUpdateSubscriptionGroupConfig(broker, group);
            }
            case "produce" -> produce(command.get(1), rows);
            case "read" -> read(command.get(1));
            default -> throw new IllegalArgumentException("unknown command");
        }
    }

    private void produce(String topic, List<List<byte[]>> rows) throws Exception {
        List<MessageQueue> queues = producer.fetchPublishMessageQueues(topic);
        for (List<byte[]> row : rows) {
            Message message = new Message(topic, row.get(1));
            if (row.get(0) != null) message.setKeys(text(row.get(0)));
            for (int i = 2; i < row.size(); i += 2) message.putUserProperty(text(row.get(i)), text(row.get(i + 1)));
            SendResult result = producer.send(message, queues.get(Math.floorMod(Arrays.hashCode(row.get(0)), queues.size())));
            if (result.getSendStatus() != SendStatus.SEND_OK) throw new IllegalStateException(result.toString());
        }
    }

    /** Merges the queues by the position of their messages in the commit log. */
    private void read(String topic) throws Exception {
        // A message is acknowledged before its queue lists it.
        await(() -> admin.fetchBrokerRuntimeStats(broker).getTable().get("dispatchBehindBytes").equals("0"));
        PriorityQueue<Cursor> cursors = new PriorityQueue<>(Comparator.comparingLong(c -> c.pulled.peek().getCommitLogOffset()));
        for (MessageQueue queue : consumer.fetchSubscribeMessageQueues(topic)) {
            Cursor cursor = new Cursor(queue);
            if (cursor.hasNext()) cursors.add(cursor);
        }
        while (!cursors.isEmpty()) {
            Cursor cursor = cursors.remove();
            MessageExt message = cursor.pulled.remove();
            var properties = new TreeMap<>(message.getProperties());
            String key = properties.getOrDefault(MessageConst.PROPERTY_SHARDING_KEY, message.getKeys());
            var row = new ArrayList<>(
                    Arrays.asList(bytes(message.getQueueId()), bytes(message.getBornTimestamp()), bytes(key), message.getBody()));
            properties.forEach((name, value) -> Collections.addAll(row, bytes(name), bytes(value)));
            writeRow(row);
            if (cursor.hasNext()) cursors.add(cursor);
        }
    }

    private class Cursor {
        final MessageQueue queue;
        final Deque<MessageExt> pulled = new ArrayDeque<>();
        long offset;

        Cursor(MessageQueue queue) {
            this.queue = queue;
        }

        boolean hasNext() throws Exception {
            if (pulled.isEmpty()) {
                var result = consumer.pull(queue, "*", offset, PULL_MESSAGES_MAX, TIMEOUT_MS);
                offset = result.getNextBeginOffset();
                if (result.getMsgFoundList() != null) pulled.addAll(result.getMsgFoundList());
            }
            return !pulled.isEmpty();
        }
    }
}
