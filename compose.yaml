# Three nodes behind a load balancer, without Kubernetes:
#
#     docker compose up -d --wait
#     trilith -e 127.0.0.1:7400 put a 1
#     printf 'GET|a\n' | nc -N 127.0.0.1 7403
#
# The first start builds the image. After a change of the sources, add --build. `docker compose down`
# stops the containers and keeps the data in the volumes. With --volumes it also deletes the data.
# Everything runs on one machine: the data survives the loss of a container, but not of the disk. There
# is no authentication, so the ports are published on localhost only.

name: trilith

x-node: &node
  image: trilith-node:dev
  # No registry has this image: the service node-1 builds it.
  pull_policy: never
  # A node that has crashed restarts with its data.
  restart: unless-stopped
  # On SIGTERM, a node transfers its leaderships before it exits.
  stop_grace_period: 30s
  environment:
    # The image does this for gRPC and HTTP. Other nodes connect to the host name.
    TRILITH_LISTEN_TEXT: 0.0.0.0:7403
    TRILITH_LISTEN_REDIS: 0.0.0.0:6379
    # Redis Cluster clients connect to each node directly, which does not work behind a load balancer.
    TRILITH_LISTEN_REDIS_CLUSTER: "off"
  healthcheck:
    # This succeeds if the node is in a cluster that has a leader.
    test: [CMD, trilith, --endpoint, "127.0.0.1:7400", cluster, leader]
    interval: 2s
    timeout: 5s
    retries: 5
    start_period: 60s

# A node with data ignores --create and --join. The table `default` gets three replicas once all nodes
# have joined.
services:
  node-1:
    <<: *node
    build:
      context: .
      target: trilith-node
      args:
        PROFILE: dev
    hostname: node-1
    # Before you delete the volume of this node alone, replace --create by --join, "node-2:7400".
    # Otherwise it creates a second cluster.
    command: [--name, node-1, --create]
    volumes: ["node-1:/var/lib/trilith"]
  node-2:
    <<: *node
    hostname: node-2
    command: [--name, node-2, --join, "node-1:7400"]
    volumes: ["node-2:/var/lib/trilith"]
    depends_on: [node-1]
  node-3:
    <<: *node
    hostname: node-3
    command: [--name, node-3, --join, "node-1:7400"]
    volumes: ["node-3:/var/lib/trilith"]
    depends_on: [node-1]

  balancer:
    image: nginx:1.30-alpine
    restart: unless-stopped
    volumes: ["./examples/compose/nginx.conf:/etc/nginx/nginx.conf:ro"]
    ports:
      - 127.0.0.1:7400:7400 # gRPC: trilith, applications
      - 127.0.0.1:7402:7402 # HTTP
      - 127.0.0.1:7403:7403 # text protocol
      - 127.0.0.1:6379:6379 # Redis clients
    healthcheck:
      test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:7402/readyz"]
      interval: 2s
      timeout: 5s
      retries: 5
    depends_on:
      node-1: { condition: service_healthy }
      node-2: { condition: service_healthy }
      node-3: { condition: service_healthy }

volumes:
  node-1:
  node-2:
  node-3:
