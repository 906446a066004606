use std::path::Path;
use std::time::Duration;

use super::*;

/// A machine with or without a reachable host name.
struct FakeMachine {
    reachable: bool,
    memory: Option<u64>,
    default_memory: Option<u64>,
}

impl Machine for FakeMachine {
    fn host_name(&self) -> Option<String> {
        Some("here".to_owned())
    }

    fn is_reachable(&self, host: &str) -> bool {
        self.reachable && host == "here"
    }

    fn memory_limit(&self) -> Option<u64> {
        self.memory
    }

    fn default_memory(&self) -> Option<u64> {
        self.default_memory
    }
}

const HERE: FakeMachine = FakeMachine { reachable: true, memory: None, default_memory: None };
/// A container without a reachable host name, with a memory limit.
const CONTAINER: FakeMachine =
    FakeMachine { reachable: false, memory: Some(512 << 20), default_memory: Some(4 << 30) };

fn flags(line: &str) -> CommandLine {
    let words = std::iter::once("trilith-node").chain(line.split_whitespace());
    let matches = CommandLine::command().try_get_matches_from(words).unwrap();
    CommandLine::from_arg_matches(&matches).unwrap()
}

fn configured(line: &str) -> Result<NodeConfig, ConfigError> {
    validate(flags(line).settings, &HERE)
}

fn in_file(text: &str) -> Result<Settings, ConfigError> {
    file::parse(text).map_err(|reason| ConfigError::File { path: "node.yaml".into(), reason })
}

fn error_text<T: std::fmt::Debug>(result: Result<T, ConfigError>) -> String {
    result.unwrap_err().to_string()
}

#[test]
fn a_text_that_looks_like_a_number_is_not_changed() {
    let settings = in_file("name: 0x10\njoin: [a:1, b:2]\nzone: 1.10\n").unwrap();
    assert_eq!((settings.name.as_deref(), settings.zone.as_deref()), (Some("0x10"), Some("1.10")));
}

#[test]
fn only_the_data_folder_is_required() {
    let config = configured("--data /data").unwrap();
    assert_eq!(config.name, "here");
    assert_eq!(config.listen_grpc.to_string(), "127.0.0.1:7400");
    assert_eq!(config.advertise_peer.to_string(), "127.0.0.1:7401");
    assert_eq!(config.redis_socket, Path::new("/data/redis.sock"));
    assert_eq!(config.max_value_bytes, 8 << 20);
    assert_eq!(config.election_timeout_min, Duration::from_millis(250));
    assert!(error_text(configured("")).contains("--data"));
}

#[test]
fn the_command_line_is_well_formed() {
    CommandLine::command().debug_assert();
}

#[test]
fn help_shows_every_default() {
    // Lines are wrapped at the width of the terminal.
    let help =
        CommandLine::command().render_help().to_string().split_whitespace().collect::<Vec<_>>().join(" ");
    for Declaration { name, default, .. } in DECLARATIONS {
        if let Some(default) = default.filter(|default| !default.is_empty()) {
            assert!(help.contains(&format!("[default: {default}]")), "{name}");
        }
    }
}

#[test]
fn a_flag_overrides_the_file_and_the_file_overrides_the_default() {
    let file = in_file("name: from-file\nzone: from-file\n").unwrap();
    let config = validate(flags("--data /data --name from-flag").settings.or(file), &HERE).unwrap();
    assert_eq!(config.name, "from-flag");
    assert_eq!(config.zone, "from-file");
    assert_eq!(config.host, "");
}

#[test]
fn every_default_is_printed_as_it_is_declared() {
    let defaults = Settings::defaults();
    for setting in DECLARATIONS {
        assert_eq!((setting.get)(&defaults).as_deref(), setting.default, "{}", setting.name);
    }
}

#[test]
fn flags_and_files_accept_the_same_values() {
    let given =
        flags("--scrub-interval 1d12h --join a:1 --join b:2,c:3 --listen-text OFF --otlp-sampling-ratio 0.5");
    let file =
        "scrub_interval: 36h\njoin: [a:1, b:2, c:3]\nlisten_text: false\notlp_sampling_ratio: 0.5\nzone:";
    assert_eq!(given.settings, in_file(file).unwrap());
    for (name, value, advice) in [
        ("allowed_hosts", "kv.example.com:7402", "kv.example.com:7402"),
        ("listen_text", "7403", "for all addresses, or `off`"),
        ("encryption_key", "", "the path is empty"),
        ("memory_mapped_reads", "maybe", "neither `on` nor `off`"),
    ] {
        let message = error_text(in_file(&format!("{name}: {value:?}")));
        assert!(message.contains(name) && message.contains(advice), "{message}");
        let error = CommandLine::try_parse_from(["node", &format!("--{}", name.replace('_', "-")), value]);
        assert!(error.unwrap_err().to_string().contains(advice), "{name}");
    }
}

#[test]
fn a_printed_configuration_parses_to_the_same_one() {
    let line = "--data /data --port-offset 30 --listen-grpc 0.0.0.0:7400 --join a:7400,b:7410 --allowed-hosts a.b,.c.d --zone z --host h \
                --heartbeat-interval 1s --election-timeout-min 3s --election-timeout-max 5s --hibernate-after 7s --max-value-bytes 1MiB \
                --log-format json --log-level debug --slow-operation off --otlp-endpoint http://c:4317 --otlp-sampling-ratio 0.5 --worker-threads 4 --shutdown-delay 7s --exit-with-parent";
    let printed = match flags(&format!("{line} --print-config")).resolve(&HERE).unwrap() {
        Action::Print(printed) => printed,
        Action::Serve(_) => panic!("the configuration must be printed"),
    };
    assert_eq!(validate(in_file(&printed).unwrap(), &CONTAINER).unwrap(), configured(line).unwrap());
}

#[test]
fn a_file_is_read_from_disk() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("node.yaml");
    std::fs::write(&path, "data: /data\nmax_key_bytes: 1024\nmax_value_bytes: 1MiB\n").unwrap();
    let start = flags(&format!("--config {}", path.display())).resolve(&HERE).unwrap();
    let Action::Serve(configured) = start else { panic!("the text must not be printed") };
    assert_eq!(configured.config.max_key_bytes, 1024);
    assert_eq!(configured.config.max_value_bytes, 1 << 20);

    let missing = flags("--config /nowhere/node.yaml").resolve(&HERE);
    assert!(error_text(missing).contains("/nowhere/node.yaml"));
}

#[test]
fn the_packaged_settings_are_valid() {
    let text = include_str!("../../../node/packaging/trilith.yaml");
    let packaged = in_file(text).unwrap();
    assert_eq!(packaged, Settings { data: Some("/var/lib/trilith".into()), ..Settings::default() });
    let is_setting =
        |line: &&str| line.split_once(": ").is_some_and(|(name, _)| Declaration::find(name).is_ok());
    let commented: Vec<_> =
        text.lines().filter_map(|line| line.strip_prefix("# ")).filter(is_setting).collect();
    assert!(commented.len() > 10, "{commented:?}");
    validate(in_file(&commented.join("\n")).unwrap().or(packaged), &HERE).unwrap();
    // A disk that is not mounted must not become a new cluster.
    let unit = include_str!("../../../node/packaging/trilith.service");
    assert!(
        unit.lines().filter(|line| line.starts_with("ExecStart=")).all(|line| !line.contains("--create"))
    );
}

#[test]
fn a_node_creates_a_cluster_or_joins_one() {
    let start = |line: &str| flags(&format!("--data /data --create {line}")).resolve(&HERE);
    assert!(matches!(start("").unwrap(), Action::Serve(configured) if configured.create));
    assert!(error_text(start("--join a:7400")).starts_with("create: "));
}

#[test]
fn an_unknown_name_in_the_file_is_rejected_with_a_suggestion() {
    for (name, meant) in
        [("listen-grpc", "listen_grpc"), ("max_value_byte", "max_value_bytes"), ("zones", "zone")]
    {
        let message = error_text(in_file(&format!("{name}: 1")));
        assert!(message.contains(&format!("{name:?}; did you mean {meant:?}?")), "{message}");
    }
    let message = error_text(in_file("qqq: 1"));
    assert!(message.ends_with("there is no setting \"qqq\""), "{message}");
}

#[test]
fn a_list_in_the_file_may_be_a_text_with_commas() {
    let listed = in_file("cors_origins: [https://a.example, https://b.example]").unwrap().cors_origins;
    assert_eq!(listed.as_ref().map(|origins| origins.names().len()), Some(2));
    assert_eq!(in_file("cors_origins: https://a.example, https://b.example").unwrap().cors_origins, listed);
    assert_eq!(in_file("cors_origins: ''").unwrap().cors_origins, Settings::defaults().cors_origins);
}

#[test]
fn an_invalid_value_in_the_file_is_rejected_with_its_name() {
    let message = error_text(in_file("name: node-1\nheartbeat_interval: 250\n"));
    assert!(message.contains("heartbeat_interval: ") && message.contains("such as 250ms"), "{message}");
    let message = error_text(in_file("name: node-1\n\tzone: z\n"));
    assert!(message.contains("line 2"), "{message}");
    let message = error_text(in_file("max_key_bytes: -1"));
    assert!(message.contains("max_key_bytes"), "{message}");
    let message = error_text(in_file("name: a\nname: b"));
    assert!(message.contains("duplicate"), "{message}");
    assert!(error_text(in_file("- a\n- b")).contains("not a list of settings"));
    assert_eq!(in_file("# nothing yet\n").unwrap(), Settings::default());
}

#[test]
fn listening_on_all_addresses_needs_an_advertised_address() {
    let everywhere = "--data /data --listen-peer 0.0.0.0:7401";
    assert_eq!(configured(everywhere).unwrap().advertise_peer.to_string(), "here:7401");

    let message = error_text(validate(flags(everywhere).settings, &CONTAINER));
    assert!(message.starts_with("advertise_peer: "), "{message}");

    let advertised = flags(&format!("{everywhere} --advertise-peer node-1.example:9000")).settings;
    assert_eq!(validate(advertised, &CONTAINER).unwrap().advertise_peer.to_string(), "node-1.example:9000");
}

#[test]
fn the_offset_is_added_to_every_port_except_0() {
    let config = configured("--data /data --port-offset 20 --listen-http 127.0.0.1:0").unwrap();
    assert_eq!(config.listen_grpc.port(), 7420);
    assert_eq!(config.advertise_grpc.port(), 7420);
    assert_eq!(config.listen_http.port(), 0);
    assert!(error_text(configured("--data /data --port-offset 65000")).starts_with("port_offset: "));
}

#[test]
fn invalid_settings_are_rejected_with_their_names() {
    let cases = [
        ("--election-timeout-min 150ms", "election_timeout_min"),
        ("--election-timeout-max 250ms", "election_timeout_max"),
        ("--heartbeat-interval 1ms", "heartbeat_interval"),
        ("--hibernate-after 400ms", "hibernate_after"),
        ("--max-key-bytes 0", "max_key_bytes"),
        ("--max-key-bytes 1MiB", "max_key_bytes"),
        ("--max-batch-bytes 1MiB", "max_batch_bytes"),
        ("--max-batch-bytes 64MiB", "max_batch_bytes"),
        ("--max-batch-operations 0", "max_batch_operations"),
        ("--max-pending-write-bytes 1MiB", "max_pending_write_bytes"),
        ("--scan-page-bytes 12MiB", "scan_page_bytes"),
        ("--scan-page-items 0", "scan_page_items"),
        ("--min-free-disk-percent 90", "min_free_disk_percent"),
        ("--write-buffer-bytes 1", "write_buffer_bytes"),
        ("--raft-log-buffer-bytes 1", "raft_log_buffer_bytes"),
        ("--bloom-bits 25", "bloom_bits"),
        ("--background-bytes-per-second 1000", "background_bytes_per_second"),
        ("--memory 128MiB", "memory"),
        ("--memory 512MiB --block-cache-bytes 512MiB", "memory"),
        ("--memory 512MiB --max-connection-bytes 1MiB", "max_connection_bytes"),
        ("--shutdown-delay 31s", "shutdown_delay"),
        ("--log-level =loud=", "log_level"),
        ("--name a/b", "name"),
        ("--name 67e55044-10b1-426f-9247-bb680e5fe0c8", "name"),
        ("--listen-peer 127.0.0.1:7400", "listen_peer"),
        ("--listen-text 127.0.0.1:6379", "listen_text"),
        ("--max-connections 0", "max_connections"),
        ("--max-connection-bytes 1MiB", "max_connection_bytes"),
        ("--slow-operation 0ms", "slow_operation"),
    ];
    for (line, name) in cases {
        let message = error_text(configured(&format!("--data /data {line}")));
        assert!(message.starts_with(&format!("{name}: ")), "{line}: {message}");
    }
}

#[test]
fn without_any_memory_limit_the_sizes_are_fixed() {
    let config = configured("--data /data").unwrap();
    assert_eq!(config.memory, None);
    assert_eq!(config.block_cache_bytes, 256 << 20);
    assert_eq!(config.write_buffer_bytes, 128 << 20);
    assert_eq!(config.raft_log_buffer_bytes, 64 << 20);
    assert_eq!(config.raft_entry_cache_bytes, 256 << 20);
    assert_eq!(config.max_pending_write_bytes, 64 << 20);
    assert_eq!(config.max_connection_bytes, 512 << 20);
}

#[test]
fn sizes_are_parts_of_the_memory_setting_or_of_the_container_limit() {
    let given = configured("--data /data --memory 512Mi").unwrap();
    assert_eq!(given.memory, Some(512 << 20));
    assert_eq!(MemoryBudget::from(&given).total_with_other(ByteSize::mib(512)), ByteSize::mib(512));
    let found = validate(flags("--data /data").settings, &CONTAINER).unwrap();
    assert_eq!(found, given);
    let off = validate(flags("--data /data --memory off").settings, &CONTAINER).unwrap();
    assert_eq!(off, configured("--data /data").unwrap());
}

#[test]
fn without_a_limit_sizes_are_parts_of_the_memory_that_the_node_should_use() {
    let config = |bytes| {
        let machine = FakeMachine { reachable: true, memory: None, default_memory: Some(bytes) };
        validate(flags("--data /data").settings, &machine).unwrap()
    };
    assert_eq!(config(512 << 20), configured("--data /data --memory 512MiB").unwrap());
    assert_eq!(config(512 << 20).max_replicas(), Some(286));
    assert_eq!(config(64 << 20).memory, Some(248 << 20), "the node needs at least that");
    assert_eq!(configured("--data /data --memory off").unwrap().max_replicas(), None);
}

#[test]
fn a_container_limit_that_is_too_small_does_not_prevent_the_start() {
    let line = "--data /data --block-cache-bytes 1GiB";
    let config = validate(flags(line).settings, &CONTAINER).unwrap();
    assert_eq!(config.memory, None);
    assert_eq!(config.block_cache_bytes, 1 << 30);
    assert_eq!(config.write_buffer_bytes, 15 << 20);
    let tiny = FakeMachine { reachable: true, memory: Some(64 << 20), default_memory: None };
    let config = validate(flags("--data /data").settings, &tiny).unwrap();
    assert_eq!(config.block_cache_bytes, 8 << 20);
    assert_eq!(config.max_pending_write_bytes, config.max_batch_bytes);
    let Action::Print(printed) = flags("--data /data --print-config").resolve(&tiny).unwrap() else {
        panic!("the configuration must be printed")
    };
    assert_eq!(validate(in_file(&printed).unwrap(), &HERE).unwrap(), config);
}

#[test]
fn too_little_memory_is_rejected_with_the_minimum() {
    let message = error_text(configured("--data /data --memory 128MiB"));
    assert!(message.contains("128MiB is less than 248MiB"), "{message}");
    configured("--data /data --memory 248MiB").unwrap();
}

#[test]
fn a_file_may_write_switches_as_booleans() {
    let file = in_file("memory: off\nmemory_mapped_reads: true\ncompression: none\nbloom_bits: 0\n").unwrap();
    let config = validate(flags("--data /data").settings.or(file), &CONTAINER).unwrap();
    assert!(config.memory_mapped_reads);
    assert_eq!((config.compression, config.bloom_bits), (Compression::None, 0));
    assert_eq!(config.block_cache_bytes, 256 << 20);
    let message = error_text(in_file("compression: gzip"));
    assert!(message.contains("compression: ") && message.contains("lz4"), "{message}");
}
