//! The methodology section of the page: how each system is set up and measured. Keep it in sync
//! with the code.

/// All paragraphs, in the order of the page.
pub fn all() -> Vec<String> {
    [
        "Each system runs alone on this machine, over loopback and with one disk. The load generator runs on \
         the same machine. Systems take turns within a round. Each time, a system is started without data, \
         all keys are written, and a warm-up precedes the first measurement. Keys have 16 bytes and are \
         chosen uniformly. Values are random bytes. There are 10,000 keys, or as many as fit into 64 MiB.",
        "Each client has one operation in flight and sends the next one after the response. Latencies in \
         tables and plots are corrected for coordinated omission. The median latency of one client is not \
         corrected. Background work of the servers after a load is included in the resource usage.",
        "A load is repeated if unrelated processes or other virtual machines used more than 10 % of the CPU. \
         It is repeated twice at most, and its last result counts. If that was disturbed too, this page \
         begins with a warning.",
        "**Trilith**: three nodes started by `trilith dev`, and a table with one partition. A put is \
         acknowledged when two nodes have synced it. Gets are linearizable. The table is not watched, so it \
         keeps no history; etcd always keeps one. Unary calls use tonic with three connections, and go to \
         the leader. The stream carries the same operations over four clients.",
        "**tonic alone**: three no-op servers that accept the same calls from the same client. No server can \
         be faster with unary calls through tonic.",
        "**etcd**: three nodes with default settings (except for a larger storage quota), with the same \
         durability and linearizable reads. Unary calls use the same tonic client with three connections, \
         all to the leader.",
        "**Redis**: one process **without replicas**, where the other systems have three. With `appendfsync \
         always`, a put is acknowledged when it is synced. Commands are pipelined over four connections, as \
         in client libraries that share connections between callers.",
        "**NATS**: three servers and a key-value bucket with three replicas, created with the settings of \
         NATS' own clients. `sync_interval` is `always`; by default NATS syncs every two minutes. Any \
         replica may serve a get, so reads **may be stale**, as with NATS' own clients. Clients use four \
         connections to the leader of the bucket.",
        "**ZooKeeper**: three servers with the settings of its sample configuration. A put is acknowledged \
         when two servers have synced it. A get is served from the memory of the connected server, here the \
         leader, **without a quorum**. Clients use four sessions.",
        "**Outages**: with 100,000 keys and values of 256 bytes, all processes are killed at once and \
         restarted. The outage lasts until a put succeeds. `trilith dev` returns only when all nodes are \
         ready, and this time is included. Then the leader is killed while 500 puts per second go to the \
         other nodes. This outage is the longest time between two successful puts.",
    ]
    .map(str::to_owned)
    .to_vec()
}
