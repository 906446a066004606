// A RocksDB environment that encrypts all files, including the info log. The cipher is in Rust.
// Also the verification of an SST file, encrypted or not.

#include <cstddef>
#include <cstdint>
#include <cstdio>
#include <memory>
#include <string>

#include "rocksdb/c.h"
#include "rocksdb/cache.h"
#include "rocksdb/env.h"
#include "rocksdb/env_encryption.h"
#include "rocksdb/file_system.h"
#include "rocksdb/filter_policy.h"
#include "rocksdb/sst_file_reader.h"
#include "rocksdb/table.h"

using namespace ROCKSDB_NAMESPACE;

extern "C" {

// RocksDB defines this in db/c.cc. The build script checks that both definitions are the same.
struct rocksdb_env_t {
  Env* rep;
  bool is_default;
};

// The functions of the cipher, as in env.rs. They do not throw.
struct trilith_cipher {
  const void* state;
  size_t prefix_bytes;
  void (*release)(const void* state);
  // Fills the prefix of a new file.
  bool (*create_prefix)(uint8_t* prefix);
  // Reads the nonce from a prefix.
  bool (*read_prefix)(const uint8_t* prefix, size_t length, uint8_t* nonce);
  // Encrypts or decrypts data at an offset of the file.
  void (*apply)(const void* state, const uint8_t* nonce, uint64_t offset, uint8_t* data, size_t length);
};

}  // extern "C"

namespace {

constexpr size_t kNonceBytes = 16;

struct Cipher {
  explicit Cipher(const trilith_cipher& given) : functions(given) {}
  Cipher(const Cipher&) = delete;
  Cipher& operator=(const Cipher&) = delete;
  ~Cipher() { functions.release(functions.state); }

  const trilith_cipher functions;
};

// RocksDB's own loop calls a cipher for each 16 bytes. This one gets whole buffers.
class Stream final : public BlockAccessCipherStream {
 public:
  explicit Stream(std::shared_ptr<const Cipher> cipher) : cipher_(std::move(cipher)) {}

  uint8_t* nonce() { return nonce_; }

  size_t BlockSize() override { return kNonceBytes; }

  Status Encrypt(uint64_t offset, char* data, size_t length) override {
    const trilith_cipher& functions = cipher_->functions;
    functions.apply(functions.state, nonce_, offset, reinterpret_cast<uint8_t*>(data), length);
    return Status::OK();
  }

  Status Decrypt(uint64_t offset, char* data, size_t length) override {
    return Encrypt(offset, data, length);
  }

 protected:
  // Only the replaced functions of the base class call these.
  void AllocateScratch(std::string&) override {}
  Status EncryptBlock(uint64_t, char*, char*) override { return Status::NotSupported(); }
  Status DecryptBlock(uint64_t, char*, char*) override { return Status::NotSupported(); }

 private:
  std::shared_ptr<const Cipher> cipher_;
  uint8_t nonce_[kNonceBytes] = {};
};

class Provider final : public EncryptionProvider {
 public:
  explicit Provider(std::shared_ptr<const Cipher> cipher) : cipher_(std::move(cipher)) {}

  const char* Name() const override { return "trilith"; }

  size_t GetPrefixLength() const override { return cipher_->functions.prefix_bytes; }

  Status CreateNewPrefix(const std::string& file, char* prefix, size_t length) const override {
    if (length != GetPrefixLength() ||
        !cipher_->functions.create_prefix(reinterpret_cast<uint8_t*>(prefix))) {
      return Status::IOError(file, "no random numbers for its encryption");
    }
    return Status::OK();
  }

  Status AddCipher(const std::string&, const char*, size_t, bool) override {
    return Status::NotSupported();
  }

  Status CreateCipherStream(const std::string& file, const EnvOptions&, Slice& prefix,
                            std::unique_ptr<BlockAccessCipherStream>* result) override {
    auto stream = std::make_unique<Stream>(cipher_);
    auto bytes = reinterpret_cast<const uint8_t*>(prefix.data());
    if (!cipher_->functions.read_prefix(bytes, prefix.size(), stream->nonce())) {
      return Status::Corruption(file, "the file is not encrypted");
    }
    *result = std::move(stream);
    return Status::OK();
  }

 private:
  std::shared_ptr<const Cipher> cipher_;
};

class Files final : public FileSystemWrapper {
 public:
  explicit Files(const std::shared_ptr<FileSystem>& encrypted) : FileSystemWrapper(encrypted) {}

  const char* Name() const override { return "trilith"; }

  // Without its prefix, a file is lost. So the prefix is synced before the file gets any contents.
  IOStatus NewWritableFile(const std::string& path, const FileOptions& options,
                           std::unique_ptr<FSWritableFile>* result, IODebugContext* debug) override {
    IOStatus status = FileSystemWrapper::NewWritableFile(path, options, result, debug);
    return status.ok() ? (*result)->Sync(options.io_options, debug) : status;
  }

  // The encrypted file system would write the info log, which has keys, as plain text. The base
  // class writes it through NewWritableFile.
  IOStatus NewLogger(const std::string& path, const IOOptions& options, std::shared_ptr<Logger>* result,
                     IODebugContext* debug) override {
    return FileSystem::NewLogger(path, options, result, debug);
  }
};

}  // namespace

// Takes ownership of the state of the cipher.
extern "C" rocksdb_env_t* trilith_encrypted_env(const trilith_cipher* functions) {
  auto provider = std::make_shared<Provider>(std::make_shared<Cipher>(*functions));
  auto encrypted = NewEncryptedFS(FileSystem::Default(), provider);
  auto env = NewCompositeEnv(std::make_shared<Files>(encrypted));
  return new rocksdb_env_t{env.release(), false};
}

// Verifies all blocks of an SST file without the node's block cache. `functions` is null for a file that is not
// encrypted; otherwise this takes ownership of the state of the cipher. After a failure, `error` has the
// message of RocksDB.
extern "C" bool trilith_verify_sst(const trilith_cipher* functions, const char* path, bool direct_reads,
                                   char* error, size_t error_bytes) {
  std::unique_ptr<Env> encrypted;
  if (functions != nullptr) {
    encrypted.reset(std::unique_ptr<rocksdb_env_t>(trilith_encrypted_env(functions))->rep);
  }
  Options options;
  options.env = encrypted ? encrypted.get() : Env::Default();
  options.use_direct_reads = direct_reads;
  // VerifyChecksum skips the partitions of the filter. Open reads them, if there is a policy and a cache.
  // This cache keeps nothing.
  BlockBasedTableOptions tables;
  tables.filter_policy.reset(NewBloomFilterPolicy(10));
  tables.block_cache = NewLRUCache(0, 0);
  options.table_factory.reset(NewBlockBasedTableFactory(tables));
  ReadOptions reads;
  // Larger reads would delay those of clients.
  reads.readahead_size = 256 << 10;
  SstFileReader reader(options);
  Status status = reader.Open(path);
  if (status.ok()) {
    status = reader.VerifyChecksum(reads);
  }
  std::snprintf(error, error_bytes, "%s", status.ToString().c_str());
  return status.ok();
}
