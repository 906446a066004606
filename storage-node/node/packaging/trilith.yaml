# The settings of one node. To change a setting, remove the # and the space before its name.
#
# Keep this file short: a value in it takes precedence over the settings of the cluster, which apply to
# all nodes and can be changed at runtime (`trilith config`). `trilith-node --help` describes all settings.

data: /var/lib/trilith

# The name of this node, unique in its cluster. Default: the host name.
# name: node-1

# The availability zone. Replicas are spread over zones.
# zone: room-1

# The addresses of this node. Other machines only reach it if you change the first two. Before that,
# require security, or keep the ports in a closed network.
# listen_grpc: 127.0.0.1:7400
# listen_peer: 127.0.0.1:7401
# listen_http: 127.0.0.1:7402
# listen_redis: 127.0.0.1:6379
# listen_redis_cluster: 127.0.0.1:6380
# listen_text: 127.0.0.1:7403

# Nodes of the cluster that this node joins at its first start.
# join: [10.0.0.1:7400, 10.0.0.2:7400]

# Whether clients need TLS and a user (open, offered or required), and the folder with the certificates.
# security: required
# certificates: /etc/trilith/certificates

# A file with a key that encrypts the data folder. It must be set before the first start.
# encryption_key: /etc/trilith/key

# The memory of the node. Default: a quarter of the machine's.
# memory: 1GiB

# How long clients are served after SIGTERM while /readyz already fails, for load balancers.
# shutdown_delay: 10s
