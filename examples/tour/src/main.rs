//! What breaks a simple lock, and what fixes it: `cargo run -p tour`, or `cargo run -p tour 2 3`
//! for some of the scenes.
//!
//! Each scene starts its own servers on local ports. In each line of the output, the left side is
//! an action and the right side is the result that was observed.

#![allow(clippy::print_stdout, clippy::print_stderr)] // the output is the example

use std::{env, process::ExitCode};

use anyhow::{Context, Result, ensure};

use self::scene::Scene;

mod basic;
mod failover;
mod pause;
mod quorum;
mod scene;
mod steps;

#[tokio::main]
async fn main() -> ExitCode {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let result = match arguments.as_slice() {
        [role, url] if role == pause::HOLDER => pause::holder(url).await,
        numbers => play(numbers).await,
    };
    if let Err(error) = result {
        eprintln!("error: {error:#}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

/// Plays the scenes with these `numbers`, or all if there are none.
async fn play(numbers: &[String]) -> Result<()> {
    let chosen = numbers.iter().map(|it| Scene::parse(it));
    let mut scenes = chosen.collect::<Result<Vec<_>>>()?;
    if scenes.is_empty() {
        scenes = Scene::ALL.into();
    }
    let mut has_played = false;
    for scene in scenes {
        println!("{scene}");
        if let Some(server) = scene.missing_server() {
            println!("   skipped: install {server}");
        } else {
            scene.play().await.context("the scene has failed")?;
            has_played = true;
        }
        println!();
    }
    ensure!(
        has_played,
        "no scene has its server; `cargo run -p leasehold --example paused_holder` needs none"
    );
    Ok(())
}
