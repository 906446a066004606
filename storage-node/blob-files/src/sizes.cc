// Each SST file records the sizes of the blobs that it points to, as samples of its keys.

#include <algorithm>
#include <cstdint>
#include <memory>
#include <string>

#include "handles.h"
#include "rocksdb/metadata.h"
#include "rocksdb/sst_file_manager.h"
#include "rocksdb/table_properties.h"

namespace {

// The property is a list of samples: the length of a key in one byte, the key, and the bytes of the blobs
// since the previous sample in eight, little-endian.
const char kProperty[] = "trilith.blob-sizes";
constexpr uint64_t kBytesPerSample = 4 << 20;
constexpr size_t kMaxKeyBytes = 48;

// A blob index has a type of one byte, and then the file, the offset and the size as varints.
uint64_t SizeOfBlob(const Slice& index) {
  uint64_t number = 0;
  size_t at = 1;
  for (int field = 0; field < 3; field++) {
    number = 0;
    for (int shift = 0; at < index.size() && shift < 64; shift += 7) {
      const uint8_t byte = index[at++];
      number |= static_cast<uint64_t>(byte & 0x7f) << shift;
      if (byte < 0x80) break;
    }
  }
  return number;
}

class Collector : public TablePropertiesCollector {
 public:
  explicit Collector(size_t prefix_bytes) : prefix_bytes_(prefix_bytes) {}

  Status AddUserKey(const Slice& key, const Slice& value, EntryType type, SequenceNumber, uint64_t) override {
    if (type != kEntryBlobIndex) return Status::OK();
    if (bytes_ >= kBytesPerSample || !key.starts_with(Slice(key_.data(), std::min(key_.size(), prefix_bytes_)))) {
      AddSample();
    }
    key_.assign(key.data(), std::min(key.size(), kMaxKeyBytes));
    bytes_ += SizeOfBlob(value);
    return Status::OK();
  }

  Status Finish(UserCollectedProperties* properties) override {
    AddSample();
    if (!samples_.empty()) properties->emplace(kProperty, samples_);
    return Status::OK();
  }

  UserCollectedProperties GetReadableProperties() const override { return {}; }
  const char* Name() const override { return kProperty; }

 private:
  void AddSample() {
    if (bytes_ == 0) return;
    samples_.push_back(static_cast<char>(key_.size()));
    samples_.append(key_);
    for (int shift = 0; shift < 64; shift += 8) samples_.push_back(static_cast<char>(bytes_ >> shift));
    bytes_ = 0;
  }

  const size_t prefix_bytes_;
  std::string key_, samples_;
  uint64_t bytes_ = 0;
};

class Factory : public TablePropertiesCollectorFactory {
 public:
  explicit Factory(size_t prefix_bytes) : prefix_bytes_(prefix_bytes) {}
  TablePropertiesCollector* CreateTablePropertiesCollector(Context) override { return new Collector(prefix_bytes_); }
  const char* Name() const override { return kProperty; }

 private:
  const size_t prefix_bytes_;
};

}  // namespace

extern "C" void trilith_record_blob_sizes(rocksdb_options_t* options, size_t prefix_bytes) {
  options->rep.table_properties_collector_factories.push_back(std::make_shared<Factory>(prefix_bytes));
}

// Calls `append` with the samples of each SST file. Returns false if a file cannot be read.
extern "C" bool trilith_blob_sizes(rocksdb_t* db, void (*append)(void*, const char*, size_t), void* out) {
  TablePropertiesCollection files;
  if (!db->rep->GetPropertiesOfAllTables(&files).ok()) return false;
  for (const auto& [name, file] : files) {
    const auto found = file->user_collected_properties.find(kProperty);
    if (found != file->user_collected_properties.end()) append(out, found->second.data(), found->second.size());
  }
  return true;
}

// Calls `push` with the number and the size of each blob file.
extern "C" void trilith_blob_files(rocksdb_t* db, void (*push)(void*, uint64_t, uint64_t), void* out) {
  ColumnFamilyMetaData all;
  db->rep->GetColumnFamilyMetaData(&all);
  for (const auto& file : all.blob_files) push(out, file.blob_file_number, file.blob_file_size);
}

// A database without a file manager in its options has created one.
extern "C" uint64_t trilith_all_file_bytes(rocksdb_t* db) {
  return db->rep->GetDBOptions().sst_file_manager->GetTotalSize();
}
