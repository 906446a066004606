package dev.trilith;

import com.google.protobuf.ByteString;
import dev.trilith.v1.MapResponse;
import dev.trilith.v1.NodeEntry;
import dev.trilith.v1.NodeState;
import dev.trilith.v1.PartitionEntry;
import dev.trilith.v1.TableEntry;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/**
 * The addresses of the nodes, and which of them leads the partition of a key. It may be out of date: a
 * node that is not the leader forwards the request.
 */
final class PartitionMap {
    static final PartitionMap EMPTY = new PartitionMap(MapResponse.getDefaultInstance());

    private final List<String> addresses;
    /** For each table the address of the leader of each bucket. Null: unknown. */
    private final Map<String, String[]> leaders = new HashMap<>();

    PartitionMap(MapResponse map) {
        Map<ByteString, String> nodes = new HashMap<>();
        for (NodeEntry node : map.getNodesList()) {
            String address = node.getAddresses().getGrpc();
            if (node.getState() != NodeState.NODE_STATE_REMOVED && !address.isEmpty()) {
                nodes.put(node.getNode(), address);
            }
        }
        addresses = List.copyOf(nodes.values());

        Map<Integer, String[]> byTable = new HashMap<>();
        for (TableEntry table : map.getTablesList()) {
            String[] buckets = new String[table.getBuckets()];
            byTable.put(table.getTable(), buckets);
            leaders.put(table.getName(), buckets);
        }
        // If two partitions claim a bucket, the one with the higher epoch owns it.
        List<PartitionEntry> partitions = new ArrayList<>(map.getPartitionsList());
        partitions.sort(Comparator.comparingLong(PartitionEntry::getEpoch));
        for (PartitionEntry partition : partitions) {
            String[] buckets = byTable.getOrDefault(partition.getTable(), new String[0]);
            int end = Math.min(partition.getLastBucket() + 1, buckets.length);
            for (int bucket = partition.getFirstBucket(); bucket < end; bucket++) {
                buckets[bucket] = nodes.get(partition.getLeader());
            }
        }
    }

    /** The addresses of all nodes. */
    List<String> addresses() {
        return addresses;
    }

    /** The address of the leader of a key, or null if it is unknown. */
    String leaderOf(String table, ByteString key) {
        String[] buckets = leaders.get(table);
        return buckets == null ? null : buckets[Slots.of(key) * buckets.length / Slots.COUNT];
    }
}
