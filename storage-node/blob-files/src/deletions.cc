// RocksDB's collector that marks files with many deletions for a compaction, with a switch for level 0.

#include <atomic>
#include <cstring>
#include <memory>
#include <utility>

#include "handles.h"
#include "rocksdb/utilities/table_properties_collectors.h"

namespace {

const char kName[] = "trilith.compact-on-deletion";

class DeletionFactory : public TablePropertiesCollectorFactory {
 public:
  explicit DeletionFactory(std::shared_ptr<TablePropertiesCollectorFactory> inner) : inner_(std::move(inner)) {}

  // RocksDB accepts a null pointer for a file that needs no collector.
  TablePropertiesCollector* CreateTablePropertiesCollector(Context context) override {
    if (context.level_at_creation == 0 && !in_level0) return nullptr;
    return inner_->CreateTablePropertiesCollector(context);
  }

  const char* Name() const override { return kName; }

  std::atomic<bool> in_level0{true};

 private:
  const std::shared_ptr<TablePropertiesCollectorFactory> inner_;
};

}  // namespace

extern "C" void trilith_compact_on_deletion(rocksdb_options_t* options, size_t window, size_t deletions) {
  options->rep.table_properties_collector_factories.push_back(
      std::make_shared<DeletionFactory>(NewCompactOnDeletionCollectorFactory(window, deletions)));
}

extern "C" void trilith_set_compact_on_deletion_in_level0(rocksdb_t* db, bool is_enabled) {
  const Options options = db->rep->GetOptions();
  for (const auto& factory : options.table_properties_collector_factories) {
    if (std::strcmp(factory->Name(), kName) == 0) static_cast<DeletionFactory&>(*factory).in_level0 = is_enabled;
  }
}
