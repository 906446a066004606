# The public API, for `buf lint` and `buf generate`. Its files import only each other.
version: v2
modules:
  - path: .
    excludes: [trilith/internal]
lint:
  use: [STANDARD]
  except:
    # The services are `KV` and `Admin`, as in etcd. Google's guidelines have no suffix either.
    - SERVICE_SUFFIX
    # The zero value of most enums is a useful default, such as CONTENT_KIND_BYTES (AIP-126). A further
    # value UNSPECIFIED would mean the same, or would have to be rejected.
    - ENUM_ZERO_VALUE_SUFFIX
