// The path lets it use the generated messages of the client.
module trilith.dev/client/load

go 1.27.0

require (
	github.com/redis/go-redis/v9 v9.24.1
	google.golang.org/grpc v1.86.0
	trilith.dev/client v0.0.0
)

require (
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	go.uber.org/atomic v1.12.0 // indirect
	golang.org/x/net v0.65.0 // indirect
	golang.org/x/sys v0.51.0 // indirect
	golang.org/x/text v0.45.0 // indirect
	google.golang.org/genproto/googleapis/rpc v0.0.0-20261221170044-6871568f69e5 // indirect
	google.golang.org/protobuf v1.36.12 // indirect
)

replace trilith.dev/client => ../../../clients/go
