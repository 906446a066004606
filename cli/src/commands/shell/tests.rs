use std::time::Duration;

use clap::Parser as _;

use super::*;
use crate::commands::Arguments;
use crate::output::Format;

fn session() -> Global {
    // No node listens at this address.
    let words = ["trilith", "-e", "127.0.0.1:1", "-t", "orders", "-o", "json", "--timeout", "7s", "ping"];
    Arguments::try_parse_from(words).unwrap().global
}

fn parse_line(line: &str) -> Arguments {
    let words = line.split(' ').map(OsString::from).collect();
    grammar::parse(words, &session()).unwrap()
}

#[test]
fn a_line_can_override_the_flags_of_the_session() {
    let global = parse_line("get k").global;
    assert_eq!((global.table.as_str(), global.output), ("orders", Format::Json));
    let seconds = |seconds| Some(Duration::from_secs(seconds));
    assert_eq!((global.endpoint, global.timeout), (vec!["127.0.0.1:1".to_owned()], seconds(7)));
    let global = parse_line("get -t other k -o text --timeout 1s -e a:1,b:2").global;
    assert_eq!((global.table.as_str(), global.output), ("other", Format::Text));
    assert_eq!((global.endpoint.len(), global.timeout), (2, seconds(1)));
}

#[test]
fn the_aliases_of_the_command_line_work() {
    assert!(matches!(parse_line("set k v").command, Command::Put(_)));
    assert!(matches!(parse_line("del k").command, Command::Delete(_)));
    assert!(matches!(parse_line("ls k").command, Command::Scan(_)));
}

#[test]
fn an_unknown_command_suggests_help() {
    let error = |word: &str| grammar::parse(vec![word.into()], &session()).unwrap_err().to_string();
    assert!(error("fly").contains("`help` lists the commands"), "{}", error("fly"));
    assert!(error("keys").contains("scan --keys-only"), "{}", error("keys"));
}

async fn run(script: &str, keep_going: bool) -> Exit {
    let shell = Shell { keep_going };
    shell.run_script(&mut Script::new(script.as_bytes()), session()).await.unwrap()
}

#[tokio::test]
async fn a_script_exits_with_the_status_of_the_command_that_stopped_it() {
    assert_eq!(run("", false).await, Exit::Done);
    let helpful = "# nothing\nversion\nhelp\nhelp table create\nhelp del\nput --help\n";
    assert_eq!(run(helpful, false).await, Exit::Done);
    assert_eq!(run("trilith version\ntrilith help put\n", false).await, Exit::Done);
    assert_eq!(run("version\nfly\nexit\n", false).await, Exit::Usage);
    assert_eq!(run("exit\nfly\n", false).await, Exit::Done);
    assert_eq!(run("put k 'v", false).await, Exit::Usage);
    assert_eq!(run("get k\n", false).await, Exit::Failed);
    // With --keep-going, the most severe status is returned.
    assert_eq!(run("fly\nget k\nfly\n", true).await, Exit::Failed);
    for unsupported in
        ["shell", "dev", "batch", "batch -", "import a.csv", "export a.csv", "use", "use a b", "help fly"]
    {
        assert_eq!(run(unsupported, false).await, Exit::Usage, "{unsupported}");
    }
    assert_eq!(run("lock l -- true\n", false).await, Exit::Usage);
    // A script cannot confirm the drop.
    assert_eq!(run("table drop orders\n", false).await, Exit::Usage);
    // Standard input contains the next commands of the script.
    for unsupported in ["put k", "put k -", "put k --file -", "patch k"] {
        assert_eq!(run(unsupported, false).await, Exit::Usage, "{unsupported}");
    }
}
