//! The tour observes what the manual says that it does.

#![allow(clippy::unwrap_used)]

use std::process::Command;

use leasehold_testkit::servers::{RedisServer, require};

const PAGE: &str = include_str!("../../../docs/how-it-works.md");
const README: &str = include_str!("../README.md");

#[test]
#[ignore = "slow"]
fn the_tour_prints_what_the_manual_shows() {
    for program in ["redis-server", "etcd", "java", "zookeeper.jar"] {
        let _ = require(program);
    }
    let output = tour().output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(text(&output.stderr), "");
    assert_eq!(
        without_tokens(text(&output.stdout)),
        without_tokens(block_after(README, "$ cargo run -p tour\n"))
    );
}

#[test]
fn the_redis_cli_steps_print_what_the_manual_shows() {
    let server = RedisServer::start();
    let port = server.address().port();
    let steps = block_after(PAGE, "$ redis-cli ").split("$ redis-cli ");
    for (arguments, expected) in steps.map(|it| it.split_once('\n').unwrap()) {
        let script = format!("\"$0\" -p {port} --no-raw {arguments}");
        let mut shell = Command::new("sh");
        shell.args(["-c", &script]).arg(require("redis-cli"));
        let output = shell.output().unwrap();
        assert_eq!(text(&output.stdout), expected, "{arguments}");
    }
}

#[test]
fn a_scene_without_its_server_says_what_to_install() {
    let output = tour().env("LEASEHOLD_NO_SERVERS", "1").output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let stdout = text(&output.stdout);
    assert_eq!(stdout.matches("skipped: install ").count(), 6, "{stdout}");
    for package in ["redis-server", "etcd-server", "libzookeeper-java"] {
        assert!(stdout.contains(package), "{stdout}");
    }
}

#[test]
fn an_unknown_scene_is_refused_before_any_plays() {
    let output = tour().args(["1", "7"]).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(text(&output.stdout), "");
    assert!(text(&output.stderr).contains("choose from 1 to 6"));
}

fn tour() -> Command {
    Command::new(env!("CARGO_BIN_EXE_tour"))
}

fn text(output: &[u8]) -> &str {
    str::from_utf8(output).unwrap()
}

/// The rest of the page's first code block that has `start`.
fn block_after(page: &'static str, start: &str) -> &'static str {
    let (_, rest) = page.split_once(start).unwrap();
    rest.split_once("```").unwrap().0
}

/// The lines without the values of fencing tokens, which differ between runs.
fn without_tokens(output: &str) -> Vec<&str> {
    let lines = output.trim_end().lines();
    lines
        .map(|line| line.split_once(", token ").map_or(line, |it| it.0))
        .collect()
}
