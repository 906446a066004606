// Marks a file for a compaction if its tombstones are dense in some range of the database.
//
// RocksDB's own collector looks only at the new file. A few scattered deletes fill that file too, if nothing else
// is written. They would then sink through all levels, and rewrite each file that they overlap.

#include <algorithm>
#include <atomic>
#include <cstring>
#include <memory>
#include <string>

#include "handles.h"
#include "rocksdb/table_properties.h"

// The same as in deletions.rs.
struct DeletionLimits {
  size_t window_keys;
  size_t max_live_keys;
  uint64_t max_range_keys;
  uint64_t small_range_bytes;
};

namespace {

const char kName[] = "trilith.compact-on-deletion";

class DeletionCollector : public TablePropertiesCollector {
 public:
  DeletionCollector(DeletionLimits limits, const std::atomic<DB*>& db) : limits_(limits), db_(db) {}

  // A window begins at a tombstone. It ends when it is full, or has too many live keys.
  Status AddUserKey(const Slice& key, const Slice&, EntryType type, SequenceNumber, uint64_t) override {
    // Range deletions do not arrive in the order of the keys.
    if (needs_compaction_ || type == kEntryRangeDeletion) return Status::OK();
    const bool is_live = type != kEntryDelete;
    if (is_live && keys_ == 0) return Status::OK();
    if (keys_ == 0) {
      first_key_.assign(key.data(), key.size());
      live_keys_ = 0;
    }
    keys_++;
    live_keys_ += is_live;
    if (live_keys_ > limits_.max_live_keys) {
      keys_ = 0;
    } else if (keys_ == limits_.window_keys) {
      needs_compaction_ = IsSmall(Range(first_key_, key));
      keys_ = 0;
    }
    return Status::OK();
  }

  bool NeedCompact() const override { return needs_compaction_; }
  Status Finish(UserCollectedProperties*) override { return Status::OK(); }
  UserCollectedProperties GetReadableProperties() const override { return {}; }
  const char* Name() const override { return kName; }

 private:
  // Flushes and compactions do not hold the mutex of the database here, and end before it is closed. The first
  // ones may begin before it is known.
  bool IsSmall(const Range& range) const {
    DB* db = db_;
    if (db == nullptr) return true;
    uint64_t bytes = 0;
    if (!db->GetApproximateSizes(&range, 1, &bytes).ok()) return false;
    return bytes <= limits_.small_range_bytes || bytes <= limits_.max_range_keys * BytesPerKey(db, range);
  }

  // The largest average among the files. Those with small keys are often tombstones, or belong to a neighbour.
  static uint64_t BytesPerKey(DB* db, const Range& range) {
    TablePropertiesCollection files;
    if (!db->GetPropertiesOfTablesInRange(db->DefaultColumnFamily(), &range, 1, &files).ok()) return 0;
    uint64_t bytes = 0;
    for (const auto& [name, file] : files) {
      if (file->num_entries > 0) bytes = std::max(bytes, file->data_size / file->num_entries);
    }
    return bytes;
  }

  const DeletionLimits limits_;
  const std::atomic<DB*>& db_;
  std::string first_key_;
  size_t keys_ = 0;
  size_t live_keys_ = 0;
  bool needs_compaction_ = false;
};

class DeletionFactory : public TablePropertiesCollectorFactory {
 public:
  explicit DeletionFactory(DeletionLimits limits) : limits_(limits) {}

  // RocksDB accepts a null pointer for a file that needs no collector.
  TablePropertiesCollector* CreateTablePropertiesCollector(Context context) override {
    if (context.level_at_creation == 0 && !in_level0) return nullptr;
    return new DeletionCollector(limits_, db);
  }

  const char* Name() const override { return kName; }

  std::atomic<DB*> db{nullptr};
  std::atomic<bool> in_level0{true};

 private:
  const DeletionLimits limits_;
};

// The database keeps the factory alive.
DeletionFactory* FactoryOf(DB* db) {
  const Options options = db->GetOptions();
  for (const auto& factory : options.table_properties_collector_factories) {
    if (std::strcmp(factory->Name(), kName) == 0) return static_cast<DeletionFactory*>(factory.get());
  }
  return nullptr;
}

}  // namespace

extern "C" void trilith_add_deletion_collector(rocksdb_options_t* options, DeletionLimits limits) {
  options->rep.table_properties_collector_factories.push_back(std::make_shared<DeletionFactory>(limits));
}

extern "C" void trilith_connect_deletion_collector(rocksdb_t* db) { FactoryOf(db->rep)->db = db->rep; }

extern "C" void trilith_set_compact_on_deletion_in_level0(rocksdb_t* db, bool is_enabled) {
  if (DeletionFactory* factory = FactoryOf(db->rep)) factory->in_level0 = is_enabled;
}
