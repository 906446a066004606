# Proposes minor updates in groups, and each major update alone.
#
# These are updated by hand:
# - The third-party programs in e2e/clients, e2e/cluster and bench, because documents and lists of
#   exceptions depend on their versions.
# - The tools in scripts/prebuilt.sh, and the base images in the arguments of the Dockerfile.
version: 2
updates:
  - package-ecosystem: cargo
    directories: [/, /e2e/models, /proto/codegen]
    schedule: {interval: monthly}
    commit-message: {prefix: deps}
    groups:
      compatible:
        update-types: [minor, patch]
        # Our unsafe code depends on their internals, so each update needs its own review.
        exclude-patterns: ["*mimalloc*", "mlua*", "luau*", "*rocksdb*"]
    ignore:
      # Even its patch releases change behaviour: see Cargo.toml.
      - dependency-name: "openraft*"

  - package-ecosystem: npm
    directories: [/clients/typescript, /storage-node/console]
    schedule: {interval: monthly}
    commit-message: {prefix: deps}
    groups:
      compatible:
        update-types: [minor, patch]
    ignore:
      # The types are those of the oldest supported Node.js.
      - dependency-name: "@types/node"
        update-types: ["version-update:semver-major"]

  - package-ecosystem: gomod
    directories: [/clients/go, /examples/grpc/go]
    schedule: {interval: monthly}
    commit-message: {prefix: deps}
    groups:
      compatible:
        update-types: [minor, patch]

  - package-ecosystem: maven
    directories: [/clients/java, /examples/grpc/java, /examples/kafka]
    schedule: {interval: monthly}
    commit-message: {prefix: deps}
    groups:
      compatible:
        update-types: [minor, patch]
    ignore:
      # Deliberately not the newest: see clients/java/pom.xml.
      - dependency-name: "com.google.protobuf:*"
        update-types: ["version-update:semver-major", "version-update:semver-minor"]

  - package-ecosystem: pip
    directories: [/clients/python, /examples/celery, /examples/grpc/python, /scripts/schemathesis]
    schedule: {interval: monthly}
    commit-message: {prefix: deps}
    groups:
      compatible:
        update-types: [minor, patch]
    # The client keeps its lower bounds.
    versioning-strategy: increase-if-necessary

  - package-ecosystem: docker-compose
    directories: [/]
    schedule: {interval: monthly}
    commit-message: {prefix: deps}
    groups:
      compatible:
        update-types: [minor, patch]
    ignore:
      # No registry has this image.
      - dependency-name: trilith-node

  - package-ecosystem: github-actions
    directories: [/, /.github/actions/setup]
    schedule: {interval: monthly}
    commit-message: {prefix: deps}
    groups:
      compatible:
        update-types: [minor, patch]
