#pragma once

#include "rocksdb/c.h"
#include "rocksdb/db.h"

using namespace ROCKSDB_NAMESPACE;

extern "C" {

// RocksDB defines these in db/c.cc. The build script checks that the definitions are the same.
struct rocksdb_t {
  DB* rep;
};
struct rocksdb_options_t {
  Options rep;
};
}
