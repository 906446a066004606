use clap::CommandFactory as _;

use super::*;
use crate::output::Format;

fn parse(line: &str) -> Result<Arguments, clap::Error> {
    Arguments::try_parse_from(std::iter::once("trilith").chain(line.split_whitespace()))
}

#[test]
fn the_command_line_is_well_formed() {
    Arguments::command().debug_assert();
}

#[test]
fn global_flags_work_before_and_after_the_command() {
    for line in [
        "-e a:1,b:2 -t orders -o json get k",
        "get k -e a:1 -e b:2 -t orders -o json",
        "get -t orders k --output json --endpoint a:1,b:2",
    ] {
        let global = parse(line).unwrap().global;
        assert_eq!(global.endpoint, ["a:1", "b:2"], "{line}");
        assert_eq!((global.table.as_str(), global.output), ("orders", Format::Json), "{line}");
    }
}

#[test]
fn an_explicit_table_is_distinguished_from_the_default() {
    for (line, given) in [("cluster partitions", false), ("cluster partitions -t default", true)] {
        let words = std::iter::once("trilith").chain(line.split(' ')).map(OsString::from);
        let (arguments, _) = Arguments::read(Arguments::command(), words).unwrap();
        assert_eq!(arguments.global.table_is_given, given, "{line}");
    }
}

#[test]
fn every_documented_command_line_is_parsed() {
    for line in [
        "dev --nodes 5 --data d --partitions 4 --port-offset 100 --no-restart",
        "put k v --ttl 10s --if-absent",
        "put k",
        "put k -",
        "put k --file v",
        "put k -5 --if-version 7",
        "get k --stale",
        "get k --raw",
        "delete k",
        "delete --prefix p",
        "exists k",
        "lock l --wait 1m --ttl 5s --kill-after 1s -E 0 -- ls -l",
        "scan a --limit 5 --reverse --keys-only",
        "scan --start a --end z",
        "scan --prefix p --cursor abc",
        "batch",
        "batch -",
        "command LRANGE l 0 -1 -t orders",
        "export orders.jsonl -t orders --prefix p --progress never",
        "export - --format csv",
        "export all.trilith --resume",
        "import orders.jsonl -t orders --if-absent --skip-bad",
        "import orders.txt --format csv --from-line 7",
        "import all.trilith --resume --progress always",
        "import users.csv --key id --value name",
        "import dump.rdb --db 2",
        "table create t --partitions 8 --replicas 3 --ttl 1h",
        "table list",
        "table describe t",
        "table describe t --exact",
        "table alter t --ttl 1d",
        "table drop t",
        "table drop t --yes",
        "set k v",
        "del k",
        "rm k",
        "ls",
        "status",
        "cluster init",
        "cluster init --restore s3://b/f#00000000-0000-0000-0000-000000000007",
        "cluster init --restore s3://b/f --backup 20261223T030000Z-1f0c",
        "cluster status",
        "cluster events --since 1h --kind node --kind election --limit 0",
        "cluster slow --table orders --node node-1 --limit 0",
        "cluster nodes",
        "cluster leader",
        "cluster partitions",
        "cluster join a:1",
        "node drain node-1 --wait --force",
        "node undrain node-1",
        "node remove node-1",
        "node can-restart node-1",
        "node compact node-1 --progress always",
        "node compact node-1 --table t",
        "config list --long",
        "config get slow_operation",
        "config set slow_operation 200ms --by anna",
        "config set a=1 b=2 --if-version 3",
        "config unset a b",
        "config history",
        "config diff 3",
        "login a:1 b:2 --ca ca.crt --user ann --context c",
        "logout",
        "user create ann --role reader --grant t:p=read,write --password",
        "user grant ann --role metrics",
        "user rotate ann --revoke",
        "cert node authorities db-0 10.0.0.1 --out certificates --renew",
        "cert user authorities spiffe://example.com/ann --out ann",
        "user create ann --role reader --certificate ann --certificate spiffe://example.com/ann",
        "login a:1 --ca ca.crt --cert tls.crt --key tls.key",
        "backup store",
        "backup store off",
        "backup store s3://b/f?region=r",
        "backup now --no-wait",
        "backup mark before-migration",
        "backup list --store gs://b --cluster 00000000-0000-0000-0000-000000000007",
        "backup describe",
        "backup verify 20261223T030000Z-1f0c",
        "backup test 20261223T030000Z-1f0c",
        "backup read file:///b -t orders --id 20261223T030000Z-1f0c --credentials c --prefix p",
        "backup delete 20261223T030000Z-1f0c",
        "restore orders",
        "restore orders --as before --to 2026-12-21T11:59:00Z",
        "restore orders --as before --prefix p --backup 20261223T030000Z-1f0c --store s3://b --no-wait",
        "rebalance --apply",
        "ping",
        "completions bash",
        "shell",
        "shell --keep-going",
        "version",
    ] {
        parse(line).unwrap_or_else(|error| panic!("{line}: {error}"));
    }
}

#[test]
fn wrong_usage_exits_with_status_two() {
    for line in [
        "",
        "get",
        "put",
        "put k v --file f",
        "scan a z",
        "delete",
        "delete k --prefix p",
        "delete --prefix p --if-version 3",
        "lock l",
        "lock l --wait 1s --no-wait -- ls",
        "put k v --if-absent --if-exists",
        "put k v --ttl soon",
        "dev --nodes 0",
        "dev --security on",
        "login",
        "login a:1 --ca ca.crt --cert tls.crt",
        "user create ann",
        "user create ann --grant t=fly",
        "cert node authorities --out certificates",
        "import f --resume --from-line 7",
        "import f --from-line 0",
        "cluster init --backup 20261223T030000Z-1f0c",
        "backup read",
        "backup delete",
        "backup list --cluster x",
        "restore",
    ] {
        assert_eq!(parse(line).unwrap_err().exit_code(), 2, "{line}");
    }
}

#[test]
fn commands_of_other_databases_get_a_tip() {
    let error = |line: &str| {
        let words = line.split(' ').map(OsString::from);
        Arguments::read(Arguments::command(), words).unwrap_err().to_string()
    };
    for (line, part) in [
        ("trilith keys", "trilith scan --keys-only"),
        ("trilith incr n", "trilith command INCR"),
        ("trilith ttl k", "-o json"),
        ("trilith expire k", "--ttl"),
        ("trilith gett k", "'get'"),
        ("trilith help", "Usage: trilith"),
        ("trilith help put", "--if-absent"),
        ("trilith help table create", "--partitions"),
    ] {
        assert!(error(line).contains(part), "{line}: {}", error(line));
    }
}

#[test]
fn every_command_has_examples_that_can_be_pasted() {
    fn check(command: &clap::Command) {
        let help = command.get_after_help().map_or_default(ToString::to_string);
        let examples = help.lines().filter(|line| line.starts_with("  trilith "));
        for example in examples.clone() {
            // Pipes and redirections are not part of the command.
            let words = shlex::split(example).unwrap().into_iter();
            let words = words.take_while(|word| !["|", "<", ">", "&&"].contains(&word.as_str()));
            Arguments::try_parse_from(words).unwrap_or_else(|error| panic!("{example}: {error}"));
        }
        command.get_subcommands().for_each(check);
        let has_example = examples.count() > 0 || command.has_subcommands();
        assert!(has_example, "{} has no example", command.get_name());
    }
    Arguments::command().get_subcommands().for_each(check);
}
