//! Scenarios with real nodes as processes on this machine. Start reading at `new_user` and `kills`.
//!
//! They are one program, because each program would be linked separately.

mod any_keys;
mod backup;
mod bulk;
mod clients;
mod command_call;
mod command_line;
mod compaction;
mod drain;
mod events;
mod examples;
mod faults;
mod first_node;
mod health;
mod json;
mod kafka;
mod kills;
mod measurements;
mod model;
mod new_user;
mod observability;
mod outage;
mod quotas;
mod rebalance;
mod recovery;
mod redis_bad_input;
mod redis_clients;
mod redis_differential;
mod redis_import;
mod redis_jobs;
mod redis_pub_sub;
mod redis_queues;
mod rest;
mod restart;
mod security;
mod settings;
mod shell;
mod shop;
mod snapshots;
mod stale_reads;
mod text_lines;
mod torture;
mod troubleshooting;
mod watch_protocols;
