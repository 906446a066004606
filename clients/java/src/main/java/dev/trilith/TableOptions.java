package dev.trilith;

import dev.trilith.v1.CreateTableRequest;
import dev.trilith.v1.ValueSettings;
import java.time.Duration;

/** The options of a new table. By default it has one partition and any values, which do not expire. */
public final class TableOptions {
    final CreateTableRequest.Builder request = CreateTableRequest.newBuilder()
            .setOptions(dev.trilith.v1.TableOptions.getDefaultInstance())
            .setWait(true);
    boolean acceptsExisting;

    /** The number of partitions at first, which is also the minimum. */
    public TableOptions partitions(int partitions) {
        if (partitions < 1) {
            throw new TrilithException.InvalidArgument("a table needs at least 1 partition");
        }
        request.setPartitions(partitions);
        return this;
    }

    /** The time to live of items that are written without one. */
    public TableOptions defaultTtl(Duration ttl) {
        request.getOptionsBuilder().setDefaultTtlMs(Arguments.ttlMillis(ttl));
        return this;
    }

    /** Rejects values that are not JSON. */
    public TableOptions jsonOnly() {
        request.getOptionsBuilder().getValuesBuilder()
                .setConstraint(ValueSettings.Constraint.CONSTRAINT_JSON_ONLY);
        return this;
    }

    /** An existing table is no error. Its options are not changed. */
    public TableOptions ifAbsent() {
        acceptsExisting = true;
        return this;
    }
}
