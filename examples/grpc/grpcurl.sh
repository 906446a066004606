#!/usr/bin/env bash
# The calls of docs/developing/grpc.md. The argument replaces the address localhost:7400.
set -euo pipefail
address=${1:-localhost:7400}
grpcurl() { command grpcurl "${@/#localhost:7400/$address}"; }

# [first]
grpcurl -plaintext -d '{"key": "YQ==", "value": "MQ=="}' localhost:7400 trilith.v1.KV/Put
grpcurl -plaintext -d '{"key": "YQ=="}' localhost:7400 trilith.v1.KV/Get
# [add]
grpcurl -plaintext -d '{"key": "YQ==", "add": 2, "request_id": "order-17"}' localhost:7400 trilith.v1.KV/Modify
# [more]
grpcurl -plaintext localhost:7400 describe trilith.v1.PutRequest
grpcurl -plaintext -d '{"limit": 10}' localhost:7400 trilith.v1.KV/Scan
grpcurl -plaintext -d '{"name": "carts", "wait": true}' localhost:7400 trilith.v1.Admin/CreateTable
# [end]
